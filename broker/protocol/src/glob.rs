//! Matches names against patterns in which `*` stands for any text.

/// Matches `text` against the stars of `glob`, and compares other characters with `accepts`. Only
/// the latest star is ever retried, so the time is at most the product of the two lengths.
pub fn matches_with(glob: &str, text: &str, accepts: impl Fn(char, char) -> bool) -> bool {
    let (mut glob, mut text) = (glob.chars(), text.chars());
    let mut retry = None;
    loop {
        let wanted = glob.next();
        if wanted == Some('*') {
            retry = Some((glob.clone(), text.clone()));
            continue;
        }
        match (wanted, text.next()) {
            (None, None) => return true,
            (Some(wanted), Some(found)) if accepts(wanted, found) => {}
            _ => {
                let Some((after_star, rest)) = &mut retry else {
                    return false;
                };
                if rest.next().is_none() {
                    return false;
                }
                (glob, text) = (after_star.clone(), rest.clone());
            }
        }
    }
}
