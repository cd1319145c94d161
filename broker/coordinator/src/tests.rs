//! Groups as stories: members speak, time passes, records are committed or not.

mod classic;
mod clients;
mod commit_validation;
mod consumer;
mod consumer_orders;
mod exhaustive;
mod migration;
mod offsets;
mod records;
mod transactions;
mod world;
