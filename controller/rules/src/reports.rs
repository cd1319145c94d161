//! Events that brokers report for the cluster's event history, such as log truncations.
//!
//! Invariant: an event that carries a sequence number is recorded once, even if the broker resends
//! it. Its only effect on the metadata image is to advance the last sequence number seen from that
//! broker.

use kuorum_metadata::Refusal;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::record::{
    BrokerEvent, BrokerEventKind, DeletedRecords, FencedProducer, GroupRebalance, MetadataRecord,
};
use kuorum_metadata::rpc::{
    MAX_REPORTED_EVENTS, MAX_TEXT_BYTES, ReportEventsRequest, ReportedEvent,
};
use kuorum_protocol::error_code::ErrorCode;

use super::{Decision, registrations};

/// Records the events in a broker's report that were not recorded before. One invalid event rejects
/// the whole report.
///
/// # Errors
/// STALE_BROKER_EPOCH if the broker has since registered again, and BROKER_ID_NOT_REGISTERED if it
/// is not registered. INVALID_REQUEST if there are too many events, their sequence numbers do not
/// increase, or an offset is negative.
pub fn report(
    image: &MetadataImage,
    request: &ReportEventsRequest,
) -> Result<Decision<()>, Refusal> {
    let broker = registrations::known_incarnation(image, request.broker_id, request.broker_epoch)?;
    check(&request.events)?;
    check_deletions(&request.deletions)?;
    check_rebalances(&request.rebalances)?;
    check_fenced(&request.fenced_producers)?;
    let deletions = request.deletions.iter().map(|deletion| {
        let (broker_id, deletion) = (request.broker_id, deletion.clone());
        MetadataRecord::RecordsDeleted {
            broker_id,
            deletion,
        }
    });
    let rebalances = request.rebalances.iter().map(|rebalance| {
        let (broker_id, rebalance) = (request.broker_id, rebalance.clone());
        MetadataRecord::GroupRebalanced {
            broker_id,
            rebalance,
        }
    });
    let fenced = request.fenced_producers.iter().map(|fenced| {
        let (broker_id, fenced) = (request.broker_id, fenced.clone());
        MetadataRecord::ProducerFenced { broker_id, fenced }
    });
    let records = request
        .events
        .iter()
        .filter(|event| event.number > broker.last_report)
        .map(|event| {
            MetadataRecord::BrokerEvent(BrokerEvent {
                broker_id: request.broker_id,
                broker_epoch: request.broker_epoch,
                number: event.number,
                at: event.at,
                topic_id: event.topic_id,
                partition: event.partition,
                what: event.what.clone(),
            })
        })
        .chain(deletions)
        .chain(rebalances)
        .chain(fenced)
        .collect();
    Ok(Decision {
        records,
        response: (),
    })
}

fn check_deletions(deletions: &[DeletedRecords]) -> Result<(), Refusal> {
    let refuse = |sentence: String| Err(Refusal::new(ErrorCode::InvalidRequest, sentence));
    if deletions.len() > MAX_REPORTED_EVENTS {
        return refuse(format!(
            "deletions holds {}, more than {MAX_REPORTED_EVENTS}",
            deletions.len()
        ));
    }
    let is_sound = |it: &DeletedRecords| it.first_offset.0 >= 0 && it.end_offset >= it.first_offset;
    match deletions.iter().position(|deletion| !is_sound(deletion)) {
        Some(place) => refuse(format!("deletions[{place}] has invalid offsets")),
        None => Ok(()),
    }
}

fn check_rebalances(rebalances: &[GroupRebalance]) -> Result<(), Refusal> {
    let refuse = |sentence: String| Err(Refusal::new(ErrorCode::InvalidRequest, sentence));
    if rebalances.len() > MAX_REPORTED_EVENTS {
        return refuse(format!(
            "rebalances holds {}, more than {MAX_REPORTED_EVENTS}",
            rebalances.len()
        ));
    }
    let is_sound =
        |it: &GroupRebalance| it.group.len() <= MAX_TEXT_BYTES && it.cause.len() <= MAX_TEXT_BYTES;
    match rebalances.iter().position(|rebalance| !is_sound(rebalance)) {
        Some(place) => refuse(format!("rebalances[{place}] has a text that is too long")),
        None => Ok(()),
    }
}

fn check_fenced(producers: &[FencedProducer]) -> Result<(), Refusal> {
    let refuse = |sentence: String| Err(Refusal::new(ErrorCode::InvalidRequest, sentence));
    if producers.len() > MAX_REPORTED_EVENTS {
        return refuse(format!(
            "fenced_producers holds {}, more than {MAX_REPORTED_EVENTS}",
            producers.len()
        ));
    }
    let is_sound = |it: &FencedProducer| {
        it.transactional_id.len() <= MAX_TEXT_BYTES && it.cause.len() <= MAX_TEXT_BYTES
    };
    match producers.iter().position(|producer| !is_sound(producer)) {
        Some(place) => refuse(format!(
            "fenced_producers[{place}] has a text that is too long"
        )),
        None => Ok(()),
    }
}

fn check(events: &[ReportedEvent]) -> Result<(), Refusal> {
    let refuse = |sentence: String| Err(Refusal::new(ErrorCode::InvalidRequest, sentence));
    if events.len() > MAX_REPORTED_EVENTS {
        return refuse(format!(
            "events holds {} events, more than {MAX_REPORTED_EVENTS}",
            events.len()
        ));
    }
    let mut last = 0;
    for (place, event) in events.iter().enumerate() {
        if event.number <= last {
            return refuse(format!(
                "events[{place}].number is {}, not above {last}",
                event.number
            ));
        }
        last = event.number;
        let is_sound = match &event.what {
            BrokerEventKind::ReplicaTruncated { from, to, .. } => from > to && to.0 >= 0,
            BrokerEventKind::ReplicaRestarted { from, to, .. } => from.0 >= 0 && to.0 >= 0,
            BrokerEventKind::SalvageSetAside {
                item,
                first_offset,
                end_offset,
                ..
            } => item.len() <= MAX_TEXT_BYTES && first_offset.0 >= 0 && end_offset >= first_offset,
            BrokerEventKind::SalvageFailed { reason } => reason.len() <= MAX_TEXT_BYTES,
            BrokerEventKind::ShareRecordsExpired { group, .. } => group.len() <= MAX_TEXT_BYTES,
            BrokerEventKind::SalvageDeleted { item, reason, .. } => {
                item.len() <= MAX_TEXT_BYTES && reason.len() <= MAX_TEXT_BYTES
            }
        };
        if !is_sound {
            return refuse(format!(
                "events[{place}].what has invalid offsets or a text that is too long"
            ));
        }
    }
    Ok(())
}
