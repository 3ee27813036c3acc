//! Client of SQL databases. Each request is one transaction, with a round trip for each statement.
//!
//! An error before `COMMIT` is `fail`, since that is then never sent. An error of `COMMIT` is
//! `info`, unless the server says that it has rolled back. Nothing is retried. A user's statements
//! might commit by themselves; then every error is `info`.

mod mysql;
mod postgres;

use std::hash::{BuildHasher as _, BuildHasherDefault, Hash};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use async_trait::async_trait;
use checker::{EventKind, Value};
use futures::future::select_ok;
use siphasher::sip::SipHasher13;
use testbed::builtin_client::name_of;
use testbed::workload::{Completion, OPENING_BALANCE};
use tokio::time::sleep;

pub(super) use self::mysql::Mysql;
pub(super) use self::postgres::Postgres;
use super::request::{Key, Request, Step, value};
use super::{Config, Connection, Options, Rejection, Unsupported, swapped};

/// The tables, each with the columns `name` and `content`. The first request that misses one
/// creates them. A list is a text in which a comma precedes each element.
const VALUES: &str = "splitbrain_values";
const ELEMENTS: &str = "splitbrain_elements";
const ACCOUNTS: &str = "splitbrain_accounts";

/// A transaction waits after one in this many of its steps, for this time.
const THINKS_ONE_IN: u64 = 4;
const THINK_TIME: Duration = Duration::from_millis(2);

/// Rows with their columns as texts. `None` is NULL.
type Rows = Vec<Vec<Option<String>>>;

/// A connection, and the dialect of its server.
#[async_trait]
pub(super) trait Driver: Sized + Send {
    /// The types of a key, which must tell capitals from small letters, and of a long text.
    const KEY: &str;
    const TEXT: &str;
    /// Continues an `INSERT` with assignments for a row that exists.
    const ON_CONFLICT: &str;
    /// Precedes the isolation level of a session.
    const SET_ISOLATION: &str;
    /// Returns 0 on a server that takes writes.
    const IS_READ_ONLY: &str;

    /// Connects and logs in.
    async fn open(host: &str, port: u16, options: &Options) -> Result<Self, SqlError>;

    /// Runs one statement, without preparing it.
    async fn query(&mut self, statement: &str) -> Result<Rows, SqlError>;
}

/// Error of a statement, or of the connection.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct SqlError {
    /// The SQLSTATE. It is empty unless the server has sent the error.
    state: String,
    message: String,
}

impl SqlError {
    /// A serialization failure, a deadlock or a violated constraint. Not all of class 40: 40003
    /// means that the outcome is unknown.
    fn has_rolled_back(&self) -> bool {
        matches!(&*self.state, "40001" | "40P01") || self.state.starts_with("23")
    }

    /// Class 28: invalid authorization.
    fn is_login_refused(&self) -> bool {
        self.state.starts_with("28")
    }

    /// An undefined table, in PostgreSQL and in MySQL.
    fn misses_table(&self) -> bool {
        matches!(&*self.state, "42P01" | "42S02")
    }
}

/// The connections of one client.
pub(super) struct Sql<D> {
    /// The session with the client's own node.
    own: Session<D>,
    /// With `primaries`: the server of the writes, once one was needed.
    primary: Option<Session<D>>,
}

impl<D: Driver> Sql<D> {
    pub(super) async fn connect(config: &Config) -> anyhow::Result<Self> {
        Ok(Self { own: Session::open(&config.address, &config.options).await?, primary: None })
    }

    /// The session that takes writes. With `primaries`, the first server that is not read-only.
    async fn for_writes(&mut self, options: &Options) -> anyhow::Result<&mut Session<D>> {
        let Some(addresses) = &options.primaries else { return Ok(&mut self.own) };
        if let Some(primary) = self.primary.take() {
            return Ok(self.primary.insert(primary));
        }

        let attempts = addresses
            .split(',')
            .map(|address| Box::pin(Session::open_primary(address.trim(), options)));
        let (primary, _other_attempts) =
            select_ok(attempts).await.map_err(|error| Rejection(anyhow!("no primary: {error}")))?;
        Ok(self.primary.insert(primary))
    }

    /// Runs a request as one transaction.
    async fn transact(&mut self, config: &Config, request: &Request) -> anyhow::Result<Completion> {
        let session = if request.is_read() {
            &mut self.own
        } else {
            self.for_writes(&config.options).await?
        };

        let error: SqlError = match session.until_commit(config, request).await {
            Ok(completion) => return session.commit(completion).await,
            Err(error) => error.downcast()?,
        };

        // If the rollback fails, the error closes the connection, which also ends the transaction.
        if session.driver.query("rollback").await.is_err() {
            bail!(Rejection(error.into()));
        }

        // The statements of a workload file have tables of their own.
        if error.misses_table() && !matches!(request, Request::Sql { .. }) {
            let created = self.for_writes(&config.options).await?.create_tables().await;
            created.map_err(|error| Rejection(anyhow!("cannot create the tables: {error}")))?;
        }
        Ok(Completion::fail(error))
    }
}

#[async_trait]
impl<D: Driver> Connection for Sql<D> {
    async fn perform(&mut self, config: &Config, request: &Request) -> anyhow::Result<Completion> {
        let ended = self.transact(config, request).await;
        let Request::Sql { statements } = request else { return ended };
        if !statements.iter().any(|statement| might_commit(statement)) {
            return ended;
        }

        // A rollback has not undone what was committed before the error.
        match ended {
            Ok(failed) if failed.kind == EventKind::Fail => {
                Ok(Completion { kind: EventKind::Info, ..failed })
            }
            Err(error) if error.is::<Rejection>() => bail!("{error}"),
            ended => ended,
        }
    }
}

/// Whether a statement might end its transaction, as `COMMIT` does, and in MySQL also `BEGIN` and
/// `CREATE TABLE`. Only a single query or change of rows certainly does not.
fn might_commit(statement: &str) -> bool {
    const OF_ROWS: [&str; 8] =
        ["select", "insert", "update", "delete", "replace", "merge", "with", "values"];

    let statement = statement.trim().trim_end_matches(';');
    let verb = statement.split_whitespace().next().unwrap_or_default();
    statement.contains(';') || !OF_ROWS.iter().any(|known| verb.eq_ignore_ascii_case(known))
}

/// A connection whose isolation level is set.
struct Session<D> {
    driver: D,
}

/// A text as a string literal of SQL.
fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Sometimes waits between two statements, as an application does. Many anomalies need a
/// transaction that stays open while several others come and go.
async fn think(place: impl Hash) {
    // The requests come from the seed, and so does this.
    let hash = BuildHasherDefault::<SipHasher13>::default().hash_one(place);
    if hash.is_multiple_of(THINKS_ONE_IN) {
        sleep(THINK_TIME).await;
    }
}

impl<D: Driver> Session<D> {
    async fn open(address: &str, options: &Options) -> anyhow::Result<Self> {
        let (host, port) = address.rsplit_once(':').context("write the address as HOST:PORT")?;
        let mut driver = match D::open(host, port.parse()?, options).await {
            Err(error) if error.is_login_refused() => {
                bail!("{error}; correct `user` and `password` in [client]")
            }
            opened => opened?,
        };

        let level = name_of(&options.isolation).replace('-', " ");
        driver.query(&format!("{} {level}", D::SET_ISOLATION)).await?;
        Ok(Self { driver })
    }

    async fn open_primary(address: &str, options: &Options) -> anyhow::Result<Self> {
        let mut session = Self::open(address, options).await?;
        ensure!(session.column(D::IS_READ_ONLY).await? == ["0"], "{address} is read-only");
        Ok(session)
    }

    async fn create_tables(&mut self) -> Result<(), SqlError> {
        for (table, content) in [(VALUES, D::TEXT), (ELEMENTS, D::TEXT), (ACCOUNTS, "bigint")] {
            let columns = format!("name {} primary key, content {content} not null", D::KEY);
            self.driver.query(&format!("create table if not exists {table} ({columns})")).await?;
        }
        Ok(())
    }

    async fn commit(&mut self, completion: Completion) -> anyhow::Result<Completion> {
        match self.driver.query("commit").await {
            Ok(_) => Ok(completion),
            Err(error) if error.has_rolled_back() => Ok(Completion::fail(error)),
            Err(error) => bail!("at commit: {error}"),
        }
    }

    /// Returns the completion that a successful commit makes true.
    async fn until_commit(
        &mut self,
        config: &Config,
        request: &Request,
    ) -> anyhow::Result<Completion> {
        self.driver.query("begin").await?;

        let result = match request {
            Request::Read { key: Key(key) } => self.get(VALUES, key).await?.map(value).into(),
            Request::Write { key: Key(key), value } => {
                self.put(key, &config.text(*value)).await?.into()
            }
            Request::Delete { key: Key(key) } => self.delete(key).await?.into(),
            Request::Cas { key: Key(key), from, to } => {
                return Ok(swapped(self.cas(key, *from, &config.text(*to)).await?));
            }

            Request::Add { element } => {
                self.insert(ELEMENTS, &element.to_string(), &config.text(*element)).await?.into()
            }
            Request::ReadSet => {
                let names = self.column(&format!("select name from {ELEMENTS}")).await?;
                names.iter().map(value).collect()
            }

            Request::Txn { txn } => {
                let mut steps = Vec::new();
                for step in txn {
                    steps.push(self.step(config, step).await?);
                    think((txn, steps.len())).await;
                }
                Value::from_iter(steps)
            }

            Request::Transfer { from, to, amount } => {
                self.transfer(*from, *to, *amount).await?.into()
            }
            Request::ReadAccounts { accounts } => {
                // One statement would have a snapshot at every level of isolation.
                let mut balances = Vec::new();
                for account in accounts {
                    balances.push(self.balance(*account).await?);
                }
                Value::from_iter(balances)
            }

            Request::Sql { statements } => {
                let mut results = Vec::new();
                for statement in statements {
                    let rows = self.driver.query(statement).await?;
                    results.push(Value::from_iter(rows.into_iter().map(Value::from_iter)));
                }
                Value::from_iter(results)
            }
            _ => bail!(Unsupported),
        };
        Ok(Completion::ok(result))
    }

    /// Runs a query of one column. Returns its values, without NULLs.
    async fn column(&mut self, statement: &str) -> Result<Vec<String>, SqlError> {
        Ok(self.driver.query(statement).await?.into_iter().flatten().flatten().collect())
    }

    async fn get(&mut self, table: &str, key: &str) -> Result<Option<String>, SqlError> {
        let select = format!("select content from {table} where name = {}", literal(key));
        Ok(self.column(&select).await?.pop())
    }

    async fn insert(&mut self, table: &str, key: &str, text: &str) -> Result<(), SqlError> {
        let row = format!("({}, {})", literal(key), literal(text));
        self.driver.query(&format!("insert into {table} values {row}")).await.map(drop)
    }

    /// Sets the content of a new row to one expression, and that of an existing row to the other.
    async fn upsert(
        &mut self,
        table: &str,
        key: &str,
        new: &str,
        changed: &str,
    ) -> Result<(), SqlError> {
        let insert = format!("insert into {table} values ({}, {new})", literal(key));
        let upsert = format!("{insert} {} content = {changed}", D::ON_CONFLICT);
        self.driver.query(&upsert).await.map(drop)
    }

    async fn put(&mut self, key: &str, text: &str) -> Result<(), SqlError> {
        self.upsert(VALUES, key, &literal(text), &literal(text)).await
    }

    async fn delete(&mut self, key: &str) -> Result<(), SqlError> {
        let delete = format!("delete from {VALUES} where name = {}", literal(key));
        self.driver.query(&delete).await.map(drop)
    }

    async fn cas(&mut self, key: &str, from: Option<i64>, to: &str) -> Result<bool, SqlError> {
        let select =
            format!("select content from {VALUES} where name = {} for update", literal(key));
        if self.column(&select).await?.pop().map(value) != from.map(Value::from) {
            return Ok(false);
        }

        // A missing row has no lock. Of two inserts, the primary key refuses one.
        match from {
            None => self.insert(VALUES, key, to).await?,
            Some(_) => self.put(key, to).await?,
        }
        Ok(true)
    }

    /// Performs a step of a transaction. Returns it as an array, with the value that it has read.
    async fn step(&mut self, config: &Config, step: &Step) -> anyhow::Result<Value> {
        let Step { function, key, argument } = step;
        let name = key.to_string();
        let mut result = Value::from(*argument);

        match (function.as_str(), argument.map(|number| config.text(number))) {
            ("r", None) => {
                let parse = |text: String| match text.strip_prefix(',') {
                    Some(list) => list.split(',').map(value).collect(),
                    None => value(text),
                };
                result = self.get(VALUES, &name).await?.map(parse).into();
            }
            ("w", Some(text)) => self.put(&name, &text).await?,
            ("append", Some(text)) => {
                let element = literal(&format!(",{text}"));
                let appended = format!("concat({VALUES}.content, {element})");
                self.upsert(VALUES, &name, &element, &appended).await?;
            }
            _ => bail!(Unsupported),
        }
        Ok([function.as_str().into(), (*key).into(), result].into())
    }

    /// The balance of an account. It has no row before its first transfer.
    async fn balance(&mut self, account: i64) -> Result<Value, SqlError> {
        Ok(self.get(ACCOUNTS, &account.to_string()).await?.map_or(OPENING_BALANCE.into(), value))
    }

    /// Takes no lock for its test of the balance: the isolation level must protect that.
    async fn transfer(&mut self, from: i64, to: i64, amount: i64) -> Result<bool, SqlError> {
        if self.balance(from).await?.as_i64() < Some(amount) {
            return Ok(false);
        }

        // The same order in all transfers avoids deadlocks.
        let mut changes = [(from, -amount), (to, amount)];
        changes.sort_unstable();
        for (account, change) in changes {
            let new = (OPENING_BALANCE + change).to_string();
            let changed = format!("{ACCOUNTS}.content + {change}");
            self.upsert(ACCOUNTS, &account.to_string(), &new, &changed).await?;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_statement_on_rows_stays_in_its_transaction() {
        for statement in ["select 1", "  INSERT into t values (1); ", "update\nt set x = 1"] {
            assert!(!might_commit(statement), "{statement}");
        }
        for statement in ["commit", "begin", "create table t (x int)", "select 1; commit", "call p"]
        {
            assert!(might_commit(statement), "{statement}");
        }
    }
}
