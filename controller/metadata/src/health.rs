//! The codes of the health report. Each code is declared once, with its severity, meaning and
//! remedy. `docs/health.md` and the gauge `kuorum_health_findings` are generated from these
//! declarations.

mod table;

pub use table::HealthCode;

/// The advice shown to an operator when a broker's logs belong to another quorum.
pub const FOREIGN_QUORUM_ADVICE: &str = "Nothing was deleted. To keep the data, stop the \
    controllers and start them on their original metadata.log.dir, or recover the cluster and then \
    restart the broker (docs/recovery.md). To start over without it, stop \
    the broker, move the contents of its log.dirs elsewhere and format them again";

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// A problem that stops clients, or has lost or exposed records.
    Critical,
    /// A problem that is less severe than `Critical`.
    Warning,
    /// A note that raises an alert, although the cluster still counts as healthy.
    Notice,
    /// A note about a deliberate setting or a temporary condition.
    Info,
}

/// Says whether the cluster or a client application is at fault for a finding, and therefore which
/// of the two must be fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Cluster,
    Application,
}

/// The definition of one health code.
#[derive(Debug)]
pub struct Definition {
    pub name: &'static str,
    pub severity: Severity,
    pub fault: Fault,
    pub meaning: &'static str,
    pub remedy: &'static str,
    /// A longer explanation of the code, in Markdown, for `docs/health.md`.
    pub details: &'static str,
    /// The name of a dedicated alert that detects the same condition through other metrics. While
    /// the dedicated alert is pending or firing, the general health alert stays silent for this
    /// code.
    pub alert: Option<&'static str>,
    /// The health codes that can cause this code. The health report marks a finding as a
    /// consequence of such causes only if the causes cover every node that the finding is about.
    pub causes: &'static [HealthCode],
}

impl Definition {
    const fn new(
        name: &'static str,
        severity: Severity,
        fault: Fault,
        meaning: &'static str,
        remedy: &'static str,
    ) -> Self {
        Self {
            name,
            severity,
            fault,
            meaning,
            remedy,
            details: "",
            alert: None,
            causes: &[],
        }
    }
}

impl HealthCode {
    pub fn definition(self) -> &'static Definition {
        &table::DEFINITIONS[self as usize]
    }

    pub fn name(self) -> &'static str {
        self.definition().name
    }

    /// Returns the health code with this name, or `None` if this release does not know the name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.name() == name)
    }

    /// Returns the path of the code's section in the manual.
    pub fn runbook(self) -> String {
        format!("docs/health.md#{}", self.name().to_ascii_lowercase())
    }
}

impl Severity {
    /// Whether a finding of this severity makes the cluster unhealthy.
    pub fn is_problem(self) -> bool {
        matches!(self, Self::Critical | Self::Warning)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Notice => "notice",
            Self::Info => "info",
        }
    }
}

impl Fault {
    pub fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Application => "application",
        }
    }
}

/// Puts the first letter in upper case.
pub fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}
