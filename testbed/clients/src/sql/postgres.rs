//! The protocol and the dialect of PostgreSQL.

use async_trait::async_trait;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use super::{Driver, Options, Rows, SqlError};

/// A connection to PostgreSQL.
pub(crate) struct Postgres {
    client: Client,
    /// The task that owns the socket.
    socket: JoinHandle<Result<(), tokio_postgres::Error>>,
}

#[async_trait]
impl Driver for Postgres {
    const KEY: &str = "text";
    const TEXT: &str = "text";
    const ON_CONFLICT: &str = "on conflict (name) do update set";
    const SET_ISOLATION: &str = "set session characteristics as transaction isolation level";
    const IS_READ_ONLY: &str = "select pg_is_in_recovery()::int";

    async fn open(host: &str, port: u16, options: &Options) -> Result<Self, SqlError> {
        let mut config = Config::new();
        config.host(host).port(port);
        config.user(options.user.as_deref().unwrap_or("postgres"));
        config.password(options.password.as_deref().unwrap_or_default());
        config.dbname(options.database.as_deref().unwrap_or("postgres"));

        let (client, socket) = config.connect(NoTls).await?;
        Ok(Self { client, socket: tokio::spawn(socket) })
    }

    async fn query(&mut self, statement: &str) -> Result<Rows, SqlError> {
        let messages = self.client.simple_query(statement).await?;
        let rows = messages.iter().filter_map(|message| {
            let SimpleQueryMessage::Row(row) = message else { return None };
            Some((0..row.len()).map(|column| Some(row.try_get(column).ok()??.to_owned())).collect())
        });
        Ok(rows.collect())
    }
}

/// After a timeout, the library would keep the socket until the reply arrives.
impl Drop for Postgres {
    fn drop(&mut self) {
        self.socket.abort();
    }
}

impl From<tokio_postgres::Error> for SqlError {
    fn from(error: tokio_postgres::Error) -> Self {
        match error.as_db_error() {
            Some(sent) => {
                Self { state: sent.code().code().to_owned(), message: sent.message().to_owned() }
            }
            None => {
                Self { state: String::new(), message: format!("{:#}", anyhow::Error::new(error)) }
            }
        }
    }
}
