//! Character classes for regular expressions, including the named classes of RE2/J such as
//! `[:alpha:]` and `\p{Lu}`.

use super::Alphabet;

/// Unicode categories and scripts that contain no ASCII character.
const PROPERTIES_WITHOUT_ASCII: &str = "\
    Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese Buhid \
    Canadian_Aboriginal Carian Cf Cham Cherokee Co Coptic Cs Cuneiform Cypriot Cyrillic Deseret \
    Devanagari Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek Gujarati Gurmukhi \
    Han Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi \
    Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Lepcha \
    Limbu Linear_B Lisu Lm Lo Lt Lycian Lydian M Malayalam Mandaic Mc Me Meetei_Mayek Mn \
    Mongolian Myanmar New_Tai_Lue Nko Nl No Ogham Ol_Chiki Old_Italic Old_Persian \
    Old_South_Arabian Old_Turkic Oriya Osmanya Pf Phags_Pa Phoenician Pi Rejang Runic Samaritan \
    Saurashtra Shavian Sinhala So Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham \
    Tai_Viet Tamil Telugu Thaana Thai Tibetan Tifinagh Ugaritic Unknown Vai Yi Zl Zp";

/// The two characters beyond ASCII whose other case is in ASCII: the Kelvin sign and the long s.
const FOLDS_TO_ASCII: [(u32, &str); 2] = [(0x212a, "KKkk"), (0x17f, "SSss")];

/// Inclusive ranges of code points, in any order.
#[derive(Clone, Debug, Default)]
pub(super) struct Class(Vec<(u32, u32)>);

impl Class {
    pub(super) fn range(low: u32, high: u32) -> Self {
        Self(vec![(low, high)])
    }

    /// Builds a class from the first and last character of each ASCII range: `09af` is `[0-9a-f]`.
    pub(super) fn of(ranges: &str) -> Self {
        let (pairs, _) = ranges.as_bytes().as_chunks::<2>();
        let ranges = pairs
            .iter()
            .map(|[low, high]| ((*low).into(), (*high).into()));
        Self(ranges.collect())
    }

    /// The class `[:name:]`.
    pub(super) fn posix(name: &str) -> Option<Self> {
        Some(Self::of(match name {
            "alnum" => "09AZaz",
            "alpha" => "AZaz",
            "ascii" => "\0\x7f",
            "blank" => "\t\t  ",
            "cntrl" => "\0\x1f\x7f\x7f",
            "digit" => "09",
            "graph" => "!~",
            "lower" => "az",
            "print" => " ~",
            "punct" => "!/:@[`{~",
            "space" => "\t\r  ",
            "upper" => "AZ",
            "word" => "09AZaz__",
            "xdigit" => "09AFaf",
            _ => return None,
        }))
    }

    /// The ASCII part of the class `\p{name}`.
    pub(super) fn unicode(name: &str) -> Option<Self> {
        Some(Self::of(match name {
            "Any" => return Some(Self::default().negated()),
            "Common" => "\0@[`{\x7f",
            "C" | "Cc" => "\0\x1f\x7f\x7f",
            "L" | "Latin" => "AZaz",
            "Ll" => "az",
            "Lu" => "AZ",
            "N" | "Nd" => "09",
            "P" => "!#%*,/:;?@[]__{{}}",
            "Pc" => "__",
            "Pd" => "--",
            "Pe" => "))]]}}",
            "Po" => r"!#%'**,,./:;?@\\",
            "Ps" => "(([[{{",
            "S" => "$$++<>^^``||~~",
            "Sc" => "$$",
            "Sk" => "^^``",
            "Sm" => "++<>||~~",
            "Z" | "Zs" => "  ",
            _ if PROPERTIES_WITHOUT_ASCII.split(' ').any(|it| it == name) => "",
            _ => return None,
        }))
    }

    pub(super) fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Adds the other case of each ASCII letter.
    pub(super) fn in_both_cases(mut self) -> Self {
        for (low, high) in self.0.clone() {
            for (first, last) in [(b'A', b'Z'), (b'a', b'z')] {
                let (low, high) = (low.max(first.into()), high.min(last.into()));
                // In ASCII, the upper and lower case of a letter differ only in bit 0x20, so
                // flipping that bit gives the same range of letters in the other case.
                self.0
                    .extend((low <= high).then_some((low ^ 0x20, high ^ 0x20)));
            }
            for (code, letters) in FOLDS_TO_ASCII {
                if (low..=high).contains(&code) {
                    self.add(Self::of(letters));
                }
            }
        }
        self
    }

    pub(super) fn negated(mut self) -> Self {
        let end = u32::from(char::MAX) + 1;
        self.0.push((end, end));
        self.0.sort_unstable();
        let (mut gaps, mut next) = (Vec::new(), 0);
        for (low, high) in self.0 {
            if next < low {
                gaps.push((next, low - 1));
            }
            next = next.max(high + 1);
        }
        Self(gaps)
    }

    pub(super) fn negated_if(self, is_negated: bool) -> Self {
        match is_negated {
            true => self.negated(),
            false => self,
        }
    }

    /// Formats the characters of this class that are in `alphabet`, in the syntax of the regex
    /// crate.
    pub(super) fn to_regex(&self, alphabet: Alphabet) -> String {
        let valid: &[(u32, u32)] = match alphabet {
            Alphabet::Ascii => &[(0, 0x7f)],
            // Surrogate code points (0xd800 to 0xdfff) are left out, because they are not
            // characters.
            Alphabet::Unicode => &[(0, 0xd7ff), (0xe000, 0x10_ffff)],
        };
        let mut ranges = String::new();
        for (first, last) in valid {
            for (low, high) in &self.0 {
                let (low, high) = (low.max(first), high.min(last));
                if low <= high {
                    ranges += &format!(r"\x{{{low:x}}}-\x{{{high:x}}}");
                }
            }
        }
        match ranges.is_empty() {
            // The regex crate has no literal for the empty class, so intersect two disjoint
            // classes.
            true => "[a&&b]".to_owned(),
            false => format!("[{ranges}]"),
        }
    }
}
