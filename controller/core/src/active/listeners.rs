//! The brokers' client listeners that the active controller cannot connect to.

use kuorum_metadata::MetadataImage;
use kuorum_protocol::{BrokerEpoch, BrokerId};

use super::Active;

/// A broker's listener whose advertised address the controller cannot connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreachableListener {
    pub broker: BrokerId,
    /// The epoch of the broker registration that advertised the address.
    pub epoch: BrokerEpoch,
    pub name: String,
    pub address: String,
    pub cause: String,
}

impl UnreachableListener {
    /// Whether `self` and `other` describe the same listener of the same broker process.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        (self.broker, self.epoch, &self.name) == (other.broker, other.epoch, &other.name)
    }
}

impl Active {
    pub(crate) fn set_unreachable_listeners(&self, listeners: Vec<UnreachableListener>) {
        self.with_state(|state, _| state.unreachable_listeners = listeners);
    }

    /// Returns the unreachable listeners of the brokers that are still active in `image`. Empty on
    /// a standby controller.
    pub fn unreachable_listeners(&self, image: &MetadataImage) -> Vec<UnreachableListener> {
        let mut listeners = Vec::new();
        self.with_state(|state, _| listeners.clone_from(&state.unreachable_listeners));
        listeners.retain(|listener| {
            let broker = image.broker(listener.broker);
            broker.is_some_and(|broker| broker.is_active() && broker.epoch == listener.epoch)
        });
        listeners
    }
}
