//! A fetch of a follower that has a session.
//! Law: it costs what has news, not what the session holds.

use super::turn::{Read, Reading};
use crate::fetch_session::Wanted;
use crate::follower_session::{FollowerSession, Question};

/// Reads what is due until there is enough, something must be said at once, or the time is over.
/// Returns nothing if the follower has asked again meanwhile: its newer fetch takes over.
pub(super) async fn read_until(
    reading: &Reading<'_>,
    session: &FollowerSession,
) -> Vec<(Wanted, Read)> {
    let read_again = |questions: &[Question]| {
        for question in questions {
            session.parked.wake(question.place);
        }
    };
    loop {
        let questions = session.take_due();
        let due: Vec<_> = questions.iter().map(|it| (it.place, &it.wanted)).collect();
        let Some(turn) = reading.turn(&due, reading.limits.max_bytes).await else {
            read_again(&questions);
            return Vec::new();
        };
        let mut answers = Vec::new();
        for (question, read) in questions.into_iter().zip(turn.reads) {
            let wanted = &question.wanted;
            let is_idle = read.is_nothing(wanted) && !reading.is_urgent(&read, wanted);
            match read {
                Read::Found(outcome) if is_idle => {
                    // A replica outside the ISR has to ask again: only a fetch lets it join.
                    if !outcome.is_in_sync || outcome.high_watermark.0 > wanted.high_watermark {
                        session.note(question, outcome);
                    }
                }
                read => answers.push((question, read)),
            }
        }
        let Some(until) = turn.wait_until else {
            return session.close(answers);
        };
        // A parked fetch holds no records.
        let unsettled: Vec<_> = answers.into_iter().map(|(question, _)| question).collect();
        let goes_on = reading.wait(until).await;
        read_again(&unsettled);
        if goes_on.is_none() {
            return Vec::new();
        }
    }
}
