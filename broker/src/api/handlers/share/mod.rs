//! Handlers for the requests that members of share groups send to partition leaders.

pub mod acknowledge;
pub mod fetch;
mod member;
mod waiting;

#[cfg(test)]
mod tests;
