//! Client of one ZooKeeper server. A key is a znode, and the elements of the set are the children
//! of one.
//!
//! A delete marks the znode and keeps it. A new znode would begin at version 0 again, and a
//! compare-and-set could take it for the old one.

use std::time::Duration;

use anyhow::{bail, ensure};
use async_trait::async_trait;
use checker::Value;
use testbed::workload::Completion;
use zookeeper_client::{Acls, Client, CreateMode, Error};

use super::request::{Key, PREFIX, Request, value};
use super::{Config, Connection, Unsupported, swapped};

const SET: &str = "/splitbrain-set";
/// The data of a deleted key. It is not the empty text, which is a value.
const DELETED: &[u8] = b"deleted";
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A session with one server.
pub(super) struct ZooKeeper(Client);

/// The content of a znode.
struct Znode {
    data: Vec<u8>,
    version: i32,
}

fn path(Key(key): &Key) -> String {
    format!("/{PREFIX}-key-{}", key.replace('/', "_"))
}

impl ZooKeeper {
    pub(super) async fn connect(config: &Config) -> anyhow::Result<Self> {
        let client = Client::connector()
            .with_session_timeout(SESSION_TIMEOUT)
            .connect(&config.address)
            .await?;
        Ok(Self(client))
    }

    /// Creates a znode. Returns whether it is new.
    async fn create(&self, path: &str, data: &[u8]) -> Result<bool, Error> {
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        match self.0.create(path, data, &options).await {
            Err(Error::NodeExists) => Ok(false),
            created => created.map(|_| true),
        }
    }

    /// Sets the data of a znode, or creates it.
    async fn write(&self, path: &str, data: &[u8]) -> Result<(), Error> {
        loop {
            match self.0.set_data(path, data, None).await {
                Err(Error::NoNode) if self.create(path, data).await? => return Ok(()),
                Err(Error::NoNode) => {} // Another client has just created it.
                written => return written.map(drop),
            }
        }
    }

    /// Reads a znode. `None` if it does not exist, or is marked as deleted.
    async fn read(&self, path: &str) -> Result<Option<Znode>, Error> {
        match self.0.get_data(path).await {
            Ok((data, _)) if data == DELETED => Ok(None),
            Ok((data, stat)) => Ok(Some(Znode { data, version: stat.version })),
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads a znode, and writes it on the condition that its version is still the same.
    async fn cas(&self, path: &str, from: &str, to: &str) -> Result<Completion, Error> {
        let Some(found) = self.read(path).await?.filter(|znode| znode.data == from.as_bytes())
        else {
            return Ok(swapped(false));
        };

        self.replace(path, found.version, to).await
    }

    /// Writes a key on the condition that it has no value: it is new, or marked as deleted.
    async fn write_if_absent(&self, path: &str, to: &str) -> Result<Completion, Error> {
        if self.create(path, to.as_bytes()).await? {
            return Ok(swapped(true));
        }

        // The leader has ordered the refusal, so this read is no older than that.
        let (data, stat) = self.0.get_data(path).await?;
        if data != DELETED {
            return Ok(swapped(false));
        }
        self.replace(path, stat.version, to).await
    }

    async fn replace(&self, path: &str, version: i32, to: &str) -> Result<Completion, Error> {
        match self.0.set_data(path, to.as_bytes(), Some(version)).await {
            // This is no mismatch: the other write may have stored the same value.
            Err(Error::BadVersion) => Ok(Completion::fail("the key was written")),
            written => written.map(|_| swapped(true)),
        }
    }

    /// Adds an element to the set. The first one creates the parent.
    async fn add(&self, element: i64) -> anyhow::Result<()> {
        let path = format!("{SET}/{element}");
        if let Err(error) = self.create(&path, &[]).await {
            ensure!(error == Error::NoNode, error);
            self.create(SET, &[]).await?;
            self.create(&path, &[]).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Connection for ZooKeeper {
    async fn perform(&mut self, config: &Config, request: &Request) -> anyhow::Result<Completion> {
        // A server reads from its own state, which `sync` brings up to that of the leader.
        if config.options.sync
            && matches!(request, Request::Read { .. } | Request::ReadSet | Request::Cas { .. })
        {
            self.0.sync("/").await?;
        }

        Ok(match request {
            Request::Read { key } => {
                Completion::ok(self.read(&path(key)).await?.map(|znode| value(znode.data)))
            }
            Request::Write { key, value } => {
                self.write(&path(key), config.text(*value).as_bytes()).await?;
                Completion::ok(())
            }
            Request::Delete { key } => {
                self.write(&path(key), DELETED).await?;
                Completion::ok(())
            }
            Request::Cas { key, from: None, to } => {
                self.write_if_absent(&path(key), &config.text(*to)).await?
            }
            Request::Cas { key, from: Some(from), to } => {
                self.cas(&path(key), &config.text(*from), &config.text(*to)).await?
            }

            Request::Add { element } => {
                self.add(*element).await?;
                Completion::ok(())
            }
            Request::ReadSet => {
                let names = match self.0.list_children(SET).await {
                    Err(Error::NoNode) => Vec::new(),
                    names => names?,
                };
                Completion::ok(names.iter().map(value).collect::<Value>())
            }
            _ => bail!(Unsupported),
        })
    }
}
