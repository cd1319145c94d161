//! Looks up the registration of the broker that a request names or comes from.

use kuorum_metadata::Refusal;
use kuorum_metadata::image::{BrokerImage, MetadataImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerEpoch, BrokerId};

/// Returns the registration of the broker with this id, or an error if there is none.
pub(super) fn registered(image: &MetadataImage, id: BrokerId) -> Result<&BrokerImage, Refusal> {
    let broker = image.broker(id).map(|broker| &**broker);
    broker.ok_or_else(|| {
        Refusal::new(
            ErrorCode::BrokerIdNotRegistered,
            format!("broker {id} is not registered"),
        )
    })
}

/// Returns the broker's registration, or an error unless the request comes from the process that is
/// currently registered under that id.
pub(super) fn known_incarnation(
    image: &MetadataImage,
    id: BrokerId,
    epoch: BrokerEpoch,
) -> Result<&BrokerImage, Refusal> {
    let broker = registered(image, id)?;
    if broker.epoch != epoch {
        return Err(Refusal::new(
            ErrorCode::StaleBrokerEpoch,
            format!(
                "broker {id} is registered with epoch {}, not {epoch}",
                broker.epoch
            ),
        ));
    }
    Ok(broker)
}
