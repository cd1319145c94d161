//! Matches names against patterns in which `*` stands for any text.

/// Returns whether `text` matches `glob`. A `*` matches any run of characters, and `accepts`
/// compares the other characters.
///
/// The characters before the first star and after the last are compared once. Each character
/// between those stars is compared at most once for each character of `text`.
pub fn matches_with(glob: &str, text: &str, accepts: impl Fn(char, char) -> bool) -> bool {
    let (head, tail) = glob.split_at(glob.rfind('*').map_or(0, |star| star + 1));
    let (mut glob, mut text) = (head.chars(), text.chars());
    for wanted in tail.chars().rev() {
        if !text.next_back().is_some_and(|found| accepts(wanted, found)) {
            return false;
        }
    }
    let mut retry = None;
    loop {
        let wanted = glob.next();
        if wanted == Some('*') {
            if glob.as_str().is_empty() {
                return true;
            }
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

/// Returns the number of characters after the first star of `glob`, up to and including the last
/// star. Only these characters make [`matches_with`] take more than linear time.
pub fn searched_len(glob: &str) -> usize {
    let stars = glob.find('*').zip(glob.rfind('*'));
    stars.map_or(0, |(first, last)| glob[first..last].chars().count())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;

    /// A simple reference implementation of glob matching, which takes exponential time.
    fn is_match(glob: &[u8], text: &[u8]) -> bool {
        match glob.split_first() {
            None => text.is_empty(),
            Some((b'*', rest)) => (0..=text.len()).any(|at| is_match(rest, &text[at..])),
            Some((wanted, rest)) => text.first() == Some(wanted) && is_match(rest, &text[1..]),
        }
    }

    proptest! {
        #[test]
        fn a_star_stands_for_any_text(glob in "[aé*]{0,6}", text in "[aé]{0,6}") {
            let found = matches_with(&glob, &text, |wanted, found| wanted == found);
            prop_assert_eq!(found, is_match(glob.as_bytes(), text.as_bytes()));
        }
    }

    #[test]
    fn only_the_characters_between_stars_are_compared_repeatedly() {
        let (letters, text) = ("a".repeat(120), "a".repeat(249));
        for (glob, searched) in [
            (format!("*{letters}b"), 0),
            (format!("*b{letters}"), 0),
            (format!("{letters}*{letters}b"), 0),
            (format!("*{letters}b*"), 122),
            (format!("a*b*{letters}"), 2),
        ] {
            let comparisons = Cell::new(0);
            let is_found = matches_with(&glob, &text, |wanted, found| {
                comparisons.set(comparisons.get() + 1);
                wanted == found
            });
            assert_eq!((is_found, searched_len(&glob)), (false, searched), "{glob}");
            let limit = glob.len() + searched * text.len();
            assert!(comparisons.get() <= limit, "{glob}: {comparisons:?}");
        }
    }
}
