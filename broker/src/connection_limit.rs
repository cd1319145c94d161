//! The limit on a listener's concurrent connections, and the setting that an operator must raise to
//! allow more.

/// The limit of one listener.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionLimit {
    pub(crate) max: usize,
    /// The source of the limit, used as a metric label.
    pub(crate) set_by: &'static str,
    pub(crate) advice: &'static str,
}

impl ConnectionLimit {
    /// Creates a listener's connection limit. It is the lower of `max.connections` and `share`, the
    /// number of file descriptors that this listener may use.
    pub(crate) fn new(max_connections: usize, share: usize) -> Self {
        if max_connections < share {
            Self {
                max: max_connections,
                set_by: "max.connections",
                advice: "raise max.connections and restart the broker",
            }
        } else {
            Self {
                max: share,
                set_by: "ulimit -n",
                advice: "raise the hard limit of open files (ulimit -Hn, LimitNOFILE), of which the \
                         listeners share half, and restart the broker",
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lower_bound_is_the_one_to_raise() {
        for (setting, max, advice) in [
            (usize::MAX, 500, "ulimit -Hn"),
            (500, 500, "ulimit -Hn"),
            (499, 499, "max.connections"),
        ] {
            let limit = ConnectionLimit::new(setting, 500);
            assert!(
                limit.max == max && limit.advice.contains(advice),
                "{limit:?}"
            );
        }
    }
}
