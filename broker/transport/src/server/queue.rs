//! The queue of outstanding responses on a connection.
//!
//! Invariant: responses are sent in request order. Consecutive responses that are ready are sent
//! together.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem::take;
use std::task::{Context, Poll};

use crate::response::Response;
use crate::server::Outcome;

/// Stop polling further responses once this many bytes are ready to send.
const TOGETHER: usize = 64 * 1024;

/// Outstanding responses, each with the size that it contributes to the queue's byte count.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    owed: VecDeque<(Outcome, usize)>,
    bytes: usize,
}

impl Answers {
    pub(crate) fn len(&self) -> usize {
        self.owed.len()
    }

    /// Returns the queue's byte count: the response size for requests that completed immediately,
    /// and the request size for deferred ones.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, outcome: Outcome, request_bytes: usize) {
        let bytes = match &outcome {
            Outcome::Silent => return,
            Outcome::Reply(response) => response.size(),
            Outcome::Later(_) | Outcome::Close(_) => request_bytes,
        };
        self.bytes += bytes;
        self.owed.push_back((outcome, bytes));
    }

    /// Waits for the first response, and returns it together with the ready responses that follow
    /// it. Never completes if the queue is empty. Cancel safe.
    ///
    /// # Errors
    /// The reason for closing the connection, once an `Outcome::Close` reaches the front of the
    /// queue.
    pub(crate) async fn next(&mut self) -> Result<Response, String> {
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Response, String>> {
        let (mut ready, before) = (Response::default(), self.owed.len());
        let mut size = 0;
        while size < TOGETHER {
            let is_first = self.owed.len() == before;
            let Some((outcome, bytes)) = self.owed.front_mut() else {
                break;
            };
            match outcome {
                Outcome::Later(pending) => match pending.as_mut().poll(context) {
                    Poll::Ready(done) => {
                        *outcome = done;
                        continue;
                    }
                    Poll::Pending => break,
                },
                Outcome::Close(why) if is_first => return Poll::Ready(Err(take(why))),
                Outcome::Close(_) => break,
                Outcome::Reply(response) => {
                    size += response.size();
                    ready.append(take(response));
                }
                Outcome::Silent => {}
            }
            self.bytes -= *bytes;
            self.owed.pop_front();
        }
        match self.owed.len() < before {
            true => Poll::Ready(Ok(ready)),
            false => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::task::Waker;

    use bytes::Bytes;

    use super::*;

    /// Letters are replies: lower case immediate, upper case deferred. `.` never completes, `!`
    /// closes.
    fn outcome(what: char) -> Outcome {
        match what {
            '.' => Outcome::Later(Box::pin(pending())),
            '!' => Outcome::Close("offence".to_owned()),
            '-' => Outcome::Later(Box::pin(ready(Outcome::Silent))),
            'A'..='Z' => Outcome::Later(Box::pin(ready(outcome(what.to_ascii_lowercase())))),
            _ => Outcome::Reply(Bytes::from(what.to_string()).into()),
        }
    }

    #[tokio::test]
    async fn large_answers_are_made_one_at_a_time() {
        let mut answers = Answers::default();
        for _ in 0..3 {
            let large = async { Outcome::Reply(Bytes::from(vec![0; TOGETHER]).into()) };
            answers.push(Outcome::Later(Box::pin(large)), 100);
        }
        assert_eq!(answers.next().await.unwrap().size(), TOGETHER);
        assert_eq!(answers.len(), 2);
    }

    #[test]
    fn what_is_ready_leaves_together_and_in_order() {
        for (owed, sent, bytes_left) in [
            ("", vec![], 0),
            ("AbC", vec!["abc"], 0),
            ("A.b", vec!["a"], 101),
            (".A", vec![], 200),
            ("-.", vec![""], 100),
            ("AB!c", vec!["ab", "offence"], 101),
        ] {
            let mut answers = Answers::default();
            for what in owed.chars() {
                answers.push(outcome(what), 100);
            }
            let mut left = Vec::new();
            while let Poll::Ready(next) = answers.poll_next(&mut Context::from_waker(Waker::noop()))
            {
                match next {
                    Ok(response) => left.push(String::from_utf8(response.parts.concat()).unwrap()),
                    Err(why) => {
                        left.push(why);
                        break;
                    }
                }
            }
            assert_eq!(left, sent, "{owed}");
            assert_eq!(answers.bytes(), bytes_left, "{owed}");
        }
    }
}
