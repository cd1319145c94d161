//! Groups as stories: members speak, time passes, records are committed or not.

mod classic;
mod commit_validation;
mod consumer;
mod consumer_orders;
mod exhaustive;
mod offsets;
mod records;
mod transactions;
mod world;
