//! Runs the contract of deduplication stores against each real database.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod contract;
#[cfg(feature = "postgres")]
mod postgres;
mod power_cut;
mod sled;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::path::Path;

use crate::contract::{Bed, CRASH, crash, keeps_the_contract, speed};
#[cfg(feature = "postgres")]
use crate::postgres::{PostgresBed, Server};
use crate::sled::SledBed;
#[cfg(feature = "sqlite")]
use crate::sqlite::SqliteBed;

#[tokio::test]
async fn sled_keeps_the_contract() {
    let place = tempfile::tempdir().unwrap();
    keeps_the_contract::<SledBed>(place.path()).await;
}

#[cfg(feature = "sqlite")]
#[tokio::test]
async fn sqlite_keeps_the_contract() {
    let place = tempfile::tempdir().unwrap();
    keeps_the_contract::<SqliteBed>(place.path()).await;
    sqlite::a_full_store_says_so(place.path()).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn postgres_keeps_the_contract() {
    if let Some(server) = Server::start() {
        keeps_the_contract::<PostgresBed>(server.place()).await;
        postgres::an_ignored_failure_does_not_pass_for_done(server.place()).await;
        postgres::a_role_need_not_create_tables(server.place()).await;
        postgres::a_lost_connection_says_so(server.place()).await;
    }
}

#[ignore = "a measurement: add `--ignored --nocapture`"]
#[tokio::test]
async fn events_a_second_in_batches_of_100() {
    let place = tempfile::tempdir().unwrap();
    println!("sled: {:.0}", speed::<SledBed>(place.path()).await);
    #[cfg(feature = "sqlite")]
    println!("SQLite: {:.0}", speed::<SqliteBed>(place.path()).await);
}

/// The entry point of child processes. It does nothing when run as a normal test.
#[tokio::test]
async fn a_process_dies_in_an_effect() {
    let Ok(order) = std::env::var(CRASH) else {
        return;
    };
    let (kind, place) = order.split_once('=').unwrap();
    let place = Path::new(place);
    match kind {
        SledBed::KIND => crash::<SledBed>(place).await,
        #[cfg(feature = "sqlite")]
        SqliteBed::KIND => crash::<SqliteBed>(place).await,
        #[cfg(feature = "postgres")]
        PostgresBed::KIND => crash::<PostgresBed>(place).await,
        other => panic!("there is no store {other}"),
    }
}
