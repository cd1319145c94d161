//! The addresses at which a broker looks for the controllers: first the voters' addresses that it
//! has learnt from the quorum, then the configured addresses.
//!
//! Invariant: the configured addresses are never dropped, so the list is never empty.

use kuorum_metadata::rpc::{ControllerPeer, VoterSet};

/// An address at which a controller may run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The controller's id. It is `None` for a bootstrap server, whose address is configured
    /// without an id, so that the broker has to ask the server for it.
    pub id: Option<u64>,
    pub address: String,
}

impl From<ControllerPeer> for Candidate {
    fn from(peer: ControllerPeer) -> Self {
        Self {
            id: Some(peer.id),
            address: peer.address,
        }
    }
}

#[derive(Debug)]
pub(super) struct KnownControllers {
    configured: Vec<Candidate>,
    recorded: Option<VoterSet>,
    /// The controller addresses to try: first those of the voters that the broker has learnt from
    /// the quorum, then any configured addresses that are not among them.
    candidates: Vec<Candidate>,
    /// The id and address of the controller that last answered as the active one.
    pub reached: Option<ControllerPeer>,
}

impl KnownControllers {
    pub fn new(configured: Vec<Candidate>) -> Self {
        assert!(
            !configured.is_empty(),
            "at least one controller must be configured"
        );
        Self {
            candidates: configured.clone(),
            configured,
            recorded: None,
            reached: None,
        }
    }

    pub fn recorded(&self) -> Option<&VoterSet> {
        self.recorded.as_ref()
    }

    pub fn candidates(&self) -> &[Candidate] {
        &self.candidates
    }

    /// Updates the controller addresses to try from `set`, the voting members of the controller
    /// quorum. Does nothing if an equally new or newer list of that quorum's voters is already
    /// known.
    pub fn learn(&mut self, set: &VoterSet) {
        let is_known =
            |known: &VoterSet| known.quorum_id == set.quorum_id && known.offset >= set.offset;
        if self.recorded.as_ref().is_some_and(is_known) {
            return;
        }
        self.candidates = set.voters.iter().cloned().map(Candidate::from).collect();
        for candidate in &self.configured {
            if !self.candidates.contains(candidate) {
                self.candidates.push(candidate.clone());
            }
        }
        self.recorded = Some(set.clone());
    }

    /// Lets any set that a controller names replace the one read from disk, which has no checksum.
    /// Its addresses are kept like configured ones, because that controller may be out of date.
    pub fn mark_unconfirmed(&mut self) {
        if let Some(saved) = &mut self.recorded {
            saved.offset = i64::MIN;
            self.configured.clone_from(&self.candidates);
        }
    }

    /// Returns the candidate at index `turn`, wrapping around the list. If the active controller
    /// last answered at that address, the result has that controller's id.
    pub fn at(&self, turn: usize) -> Candidate {
        let candidate = &self.candidates[turn % self.candidates.len()];
        match &self.reached {
            Some(peer) if peer.address == candidate.address => peer.clone().into(),
            _ => candidate.clone(),
        }
    }

    /// Returns the index of controller `id` among the candidates, preferring the address at which
    /// it last answered.
    pub fn position(&self, id: u64) -> Option<usize> {
        let all = || self.candidates.iter();
        let reached = self.reached.as_ref().filter(|peer| peer.id == id);
        reached
            .and_then(|peer| all().position(|it| it.address == peer.address))
            .or_else(|| all().position(|it| it.id == Some(id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(id: u64, address: &str) -> ControllerPeer {
        let address = address.to_owned();
        ControllerPeer { id, address }
    }

    #[test]
    fn a_controller_overrules_a_damaged_saved_set() {
        let set = |offset, address| VoterSet {
            quorum_id: None,
            offset,
            voters: vec![peer(1, address)],
        };
        let mut known = KnownControllers::new(vec![peer(2, "configured:1").into()]);
        known.learn(&set(900, "saved:1"));
        known.mark_unconfirmed();
        known.learn(&set(100, "named:1"));
        assert_eq!(known.recorded(), Some(&set(100, "named:1")));
        let addresses = [0, 1, 2].map(|turn| known.at(turn).address);
        assert_eq!(addresses, ["named:1", "saved:1", "configured:1"]);
    }

    #[test]
    fn recorded_addresses_come_first_and_an_older_set_is_ignored() {
        let server = Candidate {
            id: None,
            address: "seed:1".to_owned(),
        };
        let mut known =
            KnownControllers::new(vec![peer(1, "a:1").into(), peer(2, "b:1").into(), server]);
        for (offset, voters) in [
            (9, vec![peer(1, "a:1"), peer(2, "c:1")]),
            (8, vec![peer(7, "x:1")]),
        ] {
            known.learn(&VoterSet {
                quorum_id: None,
                offset,
                voters,
            });
        }
        let addresses: Vec<_> = (0..5).map(|turn| known.at(turn).address).collect();
        assert_eq!(addresses, ["a:1", "c:1", "b:1", "seed:1", "a:1"]);
        assert_eq!((known.position(2), known.position(7)), (Some(1), None));
        known.reached = Some(peer(2, "seed:1"));
        assert_eq!((known.position(2), known.at(3).id), (Some(3), Some(2)));
    }
}
