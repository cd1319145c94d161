use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kuorum_client::sqlx::postgres::{PgConnectOptions, PgPool, PgPoolOptions};
use kuorum_client::sqlx::{self, AssertSqlSafe};
use kuorum_client::{
    DedupError, DedupStore, Done, EventId, PostgresStore, PostgresTransaction, Source,
};
use kuorum_transport::Clock;
use tempfile::TempDir;

use crate::contract::Bed;

/// PostgreSQL refuses to run as root, so root starts it as the user `nobody`.
const NOBODY: u32 = 65534;

/// A PostgreSQL server for one test, which listens only on a Unix socket in its directory.
pub struct Server(TempDir);

impl Server {
    /// Starts a PostgreSQL server. If PostgreSQL is not installed, prints a note and returns
    /// `None`, so that the test is skipped. In CI, a missing PostgreSQL fails the test instead.
    pub fn start() -> Option<Self> {
        let server = Self(tempfile::tempdir().unwrap());
        if server.command("initdb").arg("--version").output().is_err() {
            assert!(std::env::var_os("CI").is_none(), "CI cannot run initdb");
            // Write to stderr directly, because the test harness captures `eprintln!` and shows it
            // only if the test fails.
            let mut stderr = std::io::stderr();
            writeln!(
                stderr,
                "skipped: PostgreSQL's initdb and pg_ctl are not in PATH"
            )
            .unwrap();
            return None;
        }
        if server.is_root() {
            chown(server.place(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let initdb = [
            "-D",
            "data",
            "-U",
            "tests",
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--no-locale",
            "-N",
        ];
        server.run("initdb", &initdb);
        let place = server.place().display();
        let options = format!("-F -p 5432 -k '{place}' -c listen_addresses=''");
        server.run(
            "pg_ctl",
            &["-D", "data", "-w", "-l", "log", "-o", &options, "start"],
        );
        Some(server)
    }

    pub fn place(&self) -> &Path {
        self.0.path()
    }

    fn is_root(&self) -> bool {
        // `/proc/self` is owned by the user that runs this process, so uid 0 means that the tests
        // run as root.
        fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.place());
        if self.is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        // Send the output to a file, because the server would keep a pipe open and block the
        // reader.
        let said = fs::File::create(self.place().join("said")).unwrap();
        let mut command = self.command(program);
        command
            .args(arguments)
            .stdout(said.try_clone().unwrap())
            .stderr(said);
        let status = command.status().unwrap();
        let said = fs::read_to_string(self.place().join("said")).unwrap();
        assert!(status.success(), "{program}: {said}");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.place().join("data/postmaster.pid").exists() {
            self.run("pg_ctl", &["-D", "data", "-w", "-m", "immediate", "stop"]);
        }
    }
}

pub struct PostgresBed(PgPool);

impl Bed for PostgresBed {
    const KIND: &'static str = "postgres";
    type Store = PostgresStore;

    /// Each test has its own schema.
    async fn new(place: &Path, test_name: &str) -> Self {
        let options = PgConnectOptions::new_without_pgpass()
            .socket(place)
            .port(5432)
            .username("tests")
            .database("postgres")
            .options([("search_path", test_name)]);
        let pool = PgPoolOptions::new().max_connections(3);
        let pool = pool.connect_with(options).await.unwrap();
        let schema = AssertSqlSafe(format!("CREATE SCHEMA IF NOT EXISTS {test_name}"));
        sqlx::query(schema).execute(&pool).await.unwrap();
        let table = "CREATE TABLE IF NOT EXISTS words (word TEXT NOT NULL)";
        sqlx::query(table).execute(&pool).await.unwrap();
        Self(pool)
    }

    async fn open(&self, clock: Clock, retention: Duration) -> Result<PostgresStore, DedupError> {
        let store = PostgresStore::open(self.0.clone(), "tests", retention).await?;
        Ok(store.with_clock(clock))
    }

    async fn write(transaction: &mut PostgresTransaction, word: &str) -> Result<(), DedupError> {
        let insert = sqlx::query("INSERT INTO words VALUES ($1)").bind(word.to_owned());
        insert.execute(&mut **transaction).await?;
        Ok(())
    }

    async fn count(&self, _: &PostgresStore, word: &str) -> i64 {
        let count = sqlx::query_scalar("SELECT count(*) FROM words WHERE word = $1");
        let count = count.bind(word.to_owned()).fetch_one(&self.0);
        count.await.unwrap()
    }

    async fn make_newer(&self) {
        let update = sqlx::query("UPDATE kuorum_store SET format = 2");
        update.execute(&self.0).await.unwrap();
    }
}

pub async fn a_lost_connection_says_so(place: &Path) {
    let bed = PostgresBed::new(place, "lost").await;
    let minute = Duration::from_secs(60);
    let store = bed.open(Clock::seeded(1), minute).await.unwrap();
    let id = EventId::random();
    for breaks in [true, false] {
        let effect = async |transaction: &mut PostgresTransaction| {
            PostgresBed::write(transaction, "a").await?;
            if breaks {
                let end = sqlx::query("SELECT pg_terminate_backend(pg_backend_pid())");
                end.execute(&mut **transaction).await?;
            }
            Ok::<_, DedupError>(())
        };
        match store.once(&id, Source::Group, effect).await {
            Ok(done) => assert!(!breaks && done == Done::Now),
            Err(DedupError::Unreachable(_)) => assert!(breaks),
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(bed.count(&store, "a").await, 1);
}

pub async fn an_ignored_failure_does_not_pass_for_done(place: &Path) {
    let bed = PostgresBed::new(place, "ignored").await;
    let store = bed.open(Clock::seeded(1), Duration::MAX).await.unwrap();
    let effect = async |transaction: &mut PostgresTransaction| {
        PostgresBed::write(transaction, "a").await?;
        let failed = sqlx::query("SELECT 1 / 0")
            .execute(&mut **transaction)
            .await;
        assert!(failed.is_err());
        Ok::<_, DedupError>(())
    };
    let outcome = store.once(&EventId::random(), Source::Group, effect).await;
    assert_eq!(bed.count(&store, "a").await, 0);
    assert!(matches!(outcome, Err(DedupError::Store(_))), "{outcome:?}");
}

pub async fn a_role_need_not_create_tables(place: &Path) {
    let owner = PostgresBed::new(place, "restricted").await;
    let run = async |sql: &'static str| sqlx::raw_sql(sql).execute(&owner.0).await.unwrap();
    run("CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA restricted TO app").await;
    let options = (*owner.0.connect_options()).clone().username("app");
    let pool = PgPool::connect_with(options).await.unwrap();
    let open = || PostgresStore::open(pool.clone(), "tests", Duration::MAX);
    let refused = open().await.unwrap_err().to_string();
    assert!(
        refused.contains("a role that may create tables"),
        "{refused}"
    );

    owner.open(Clock::seeded(1), Duration::MAX).await.unwrap();
    run("GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA restricted TO app").await;
    for _ in 0..2 {
        let store = open().await.unwrap();
        let effect = async |to: &mut PostgresTransaction| PostgresBed::write(to, "a").await;
        let id = EventId::random();
        let done = store.once(&id, Source::Group, effect).await;
        assert_eq!(done.unwrap(), Done::Now);
        // Empty the store's table, as if only the schema had been restored from a backup. The store
        // must still open in the next iteration.
        run("DELETE FROM kuorum_store").await;
    }
}
