//! The protocol and the dialect of MySQL and MariaDB.

use async_trait::async_trait;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Error, OptsBuilder, Row, Value};

use super::{Driver, Options, Rows, SqlError};

/// A connection to MySQL or MariaDB.
pub(crate) struct Mysql(Conn);

#[async_trait]
impl Driver for Mysql {
    const KEY: &str = "varbinary(255)";
    const TEXT: &str = "longtext";
    const ON_CONFLICT: &str = "on duplicate key update";
    const SET_ISOLATION: &str = "set session transaction isolation level";
    const IS_READ_ONLY: &str = "select concat(@@read_only) not in ('0', 'OFF')";

    async fn open(host: &str, port: u16, options: &Options) -> Result<Self, SqlError> {
        let config = OptsBuilder::default()
            .ip_or_hostname(host)
            .tcp_port(port)
            .prefer_socket(false) // No fault of the network would reach it.
            .user(options.user.as_deref().or(Some("root")))
            .pass(options.password.as_deref())
            .db_name(options.database.as_deref().or(Some("test")))
            // Our literals escape only quotes.
            .init(vec!["set sql_mode = concat(@@sql_mode, ',NO_BACKSLASH_ESCAPES')"]);
        Ok(Self(Conn::new(config).await?))
    }

    async fn query(&mut self, statement: &str) -> Result<Rows, SqlError> {
        // The text protocol has only bytes and NULL.
        let text = |column: Value| match column {
            Value::Bytes(bytes) => Some(String::from_utf8_lossy_owned(bytes)),
            _ => None,
        };
        let rows: Vec<Row> = self.0.query(statement).await?;
        Ok(rows.into_iter().map(|row| Row::unwrap(row).into_iter().map(text).collect()).collect())
    }
}

impl From<Error> for SqlError {
    fn from(error: Error) -> Self {
        match error {
            Error::Server(sent) => Self { state: sent.state, message: sent.message },
            other => Self {
                state: String::new(),
                message: anyhow::Error::new(other).root_cause().to_string(),
            },
        }
    }
}
