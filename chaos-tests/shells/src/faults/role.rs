//! The roles that a case can give its faulty node.

/// What a node is doing when the fault begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// The broker that leads every partition.
    Leader,
    Follower,
    OtherFollower,
    /// The active controller.
    Active,
    Standby,
    OtherStandby,
}

impl Role {
    pub(super) const ALL: [Self; 6] = [
        Self::Leader,
        Self::Follower,
        Self::OtherFollower,
        Self::Active,
        Self::Standby,
        Self::OtherStandby,
    ];
    pub(super) const DISTINCT: [Self; 4] =
        [Self::Leader, Self::Follower, Self::Active, Self::Standby];

    pub(super) fn is_broker(self) -> bool {
        matches!(self, Self::Leader | Self::Follower | Self::OtherFollower)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::OtherFollower => "follower2",
            Self::Active => "active",
            Self::Standby => "standby",
            Self::OtherStandby => "standby2",
        }
    }
}
