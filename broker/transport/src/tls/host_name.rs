//! Matches a host name against a name in a certificate, as Java 17 does.

/// Whether `pattern` covers `host`. A `*` stands for any part of one label, but not of the last.
pub(super) fn matches(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let pattern = pattern.to_ascii_lowercase();
    let (mut patterns, mut labels) = (pattern.rsplit('.'), host.rsplit('.'));
    patterns.next() == labels.next()
        && patterns.all(|pattern| {
            labels
                .next()
                .is_some_and(|label| matches_label(pattern, label))
        })
        && labels.next().is_none()
}

fn matches_label(pattern: &str, label: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(prefix), Some(suffix)) = (parts.next(), parts.next_back()) else {
        return pattern == label;
    };
    label
        .strip_prefix(prefix)
        .and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some_and(|rest| rest.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, host, expected) in [
            ("Kafka.test", "kafka.TEST.", true),
            ("kafka.test", "a.kafka.test", false),
            ("*.test", "kafka.test", true),
            ("*.kafka.test", "kafka.test", false),
            ("*.kafka.test", "a.b.kafka.test", false),
            ("*.*.kafka.test", "a.b.kafka.test", true),
            ("b*-*x.test", "b1-2x.test", true),
            ("b*-*x.test", "b12x.test", false),
            ("a*a.test", "a.test", false),
            ("*", "kafka", false),
            ("kafka.*", "kafka.test", false),
            ("kafka.test\0.other", "kafka.test", false),
        ] {
            assert_eq!(matches(pattern, host), expected, "{pattern} {host}");
        }
    }
}
