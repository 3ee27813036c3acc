//! OCI images, unpacked into `~/.cache/splitbrain/images`.
//!
//! ```text
//! DIGEST/files        all layers of an image, flattened
//! DIGEST/image.json   its settings, and the owners of its files
//! sources/HASH        the digest of what an engine, a registry or an archive has given
//! unfinished-*        an image that is being unpacked or removed
//! ```
//!
//! An image is untrusted input. Its digest is that of its config, which has the hashes of its
//! layers, and those are verified. So no archive can put other files in the place of an image.
//! An image that is damaged in the cache is unpacked again.
//!
//! | file | content |
//! |---|---|
//! | `cache.rs` | the directories of the cache, which processes share |
//! | `source.rs` | archives, and the programs that fetch an image |
//! | `archive.rs` | the formats of `docker save` and of OCI |
//! | `zstd.rs` | one of their compressions |
//! | `layer.rs` | the files of a layer |
//! | `health.rs` | the health check of an image |
//! | `user.rs` | the accounts in an image |

mod archive;
mod cache;
mod health;
mod layer;
mod source;
mod user;
mod zstd;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oci_spec::image::{Arch, Config, Os};
use parking_lot::Mutex;
use root::Owners;
use serde::{Deserialize, Serialize};
use testbed::notice;

use self::archive::Archive;
use self::cache::ImageCache;
pub(crate) use self::health::HealthCheck;
use self::health::HealthConfig;
use self::layer::Tree;
use self::source::Source;
pub(crate) use self::user::Account;
use crate::error::ImageError;
use crate::fingerprint::fingerprint;

const FILES: &str = "files";
const DESCRIPTION: &str = "image.json";

/// An image in the cache.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Image {
    /// The hash of its config, which `docker images` shows as its id.
    pub(crate) digest: String,
    pub(crate) config: Config,
    pub(crate) health: HealthConfig,
    pub(crate) owners: Arc<Owners>,
    /// The fingerprint of its files, as they were unpacked.
    fingerprint: String,
    /// Its directory in the cache.
    #[serde(skip)]
    dir: PathBuf,
}

impl Image {
    /// The image of a name, or of a path from `dir`. It is fetched and unpacked if that is still
    /// necessary. Within one process, a name always stands for the same image.
    #[expect(clippy::disallowed_types, reason = "the cache is cleaned by real time")]
    pub(crate) fn find(name: &str, dir: &Path) -> Result<Arc<Self>, Arc<ImageError>> {
        type Found = Result<Arc<Image>, Arc<ImageError>>;
        static KNOWN: Mutex<BTreeMap<(String, PathBuf), Found>> = Mutex::new(BTreeMap::new());

        let load = || Self::load(name, dir).map(Arc::new).map_err(Arc::new);
        let image = KNOWN.lock().entry((name.into(), dir.into())).or_insert_with(load).clone()?;

        let now = std::time::SystemTime::now();
        let _ = File::open(&image.dir).and_then(|dir| dir.set_modified(now));
        Ok(image)
    }

    /// The directory with its files.
    pub(crate) fn files(&self) -> PathBuf {
        self.dir.join(FILES)
    }

    /// The path without links at which the image has a file, or would get it.
    pub(crate) fn resolve(&self, path: &Path) -> PathBuf {
        layer::resolve(&self.files(), path).unwrap_or_else(|_| path.to_owned())
    }

    /// Where that file is on the host.
    pub(crate) fn on_host(&self, path: &Path) -> Option<PathBuf> {
        let files = self.files();
        layer::resolve(&files, path).ok().map(|path| layer::within(&files, &path))
    }

    /// The account of `USER` or `USER:GROUP`, or else that of the image, with further groups.
    pub(crate) fn account(
        &self,
        user: Option<&str>,
        more: &[String],
    ) -> Result<Account, ImageError> {
        let read = |name: &str| {
            let file = self.on_host(name.as_ref()).and_then(|path| fs::read(path).ok());
            String::from_utf8_lossy_owned(file.unwrap_or_default())
        };
        let written = user.or(self.config.user().as_deref()).filter(|user| !user.is_empty());
        Account::find(&read("/etc/passwd"), &read("/etc/group"), written.unwrap_or("0"), more)
    }

    fn load(name: &str, dir: &Path) -> Result<Self, ImageError> {
        let cache = ImageCache::open()?;
        let cached = |source: &Source| Self::open(&cache.dir_of(source)?);
        let source = Source::of(name, dir, |source| cached(source).is_some())?;
        if let Some(image) = cached(&source) {
            return Ok(image);
        }

        notice!("unpacking the image {name}");
        cache.make_room();
        let work = cache.begin_work()?;
        let archive = Archive::open(&source.export(work.path())?, work.path())?;
        let image = Self::unpack(&archive, &cache, work.path())?;

        cache.remember(&source, &image.dir)?;
        Ok(image)
    }

    /// The image in a directory of the cache, unless it is missing or damaged.
    fn open(dir: &Path) -> Option<Self> {
        let image: Self = serde_json::from_slice(&fs::read(dir.join(DESCRIPTION)).ok()?).ok()?;
        let is_intact = fingerprint(&dir.join(FILES)).ok()? == image.fingerprint;
        is_intact.then(|| Self { dir: dir.to_owned(), ..image })
    }

    /// Adds the image of an archive to the cache, unless that has it.
    fn unpack(archive: &Archive, cache: &ImageCache, work: &Path) -> Result<Self, ImageError> {
        let content = archive.content()?;
        let (os, arch) = (content.config.os(), content.config.architecture());
        if (os, arch) != (&Os::Linux, &Arch::Amd64) {
            return Err(ImageError::Platform(format!("{os}/{arch}")));
        }

        let dir = cache.dir(&content.hash);
        if let Some(image) = Self::open(&dir) {
            return Ok(image);
        }

        let draft = work.join("image");
        let mut tree = Tree::create(draft.join(FILES))?;
        for layer in &content.layers {
            archive.read_layer(layer, |bytes| tree.apply(bytes))?;
        }

        let image = Self {
            digest: format!("sha256:{}", content.hash),
            config: content.config.config().clone().unwrap_or_default(),
            health: content.health,
            owners: Arc::new(tree.into_owners()),
            fingerprint: fingerprint(&draft.join(FILES))?,
            dir,
        };
        fs::write(draft.join(DESCRIPTION), serde_json::to_vec(&image).map_err(io::Error::from)?)?;

        // After a crash of the host, the name must not be there without the files.
        #[cfg(target_os = "linux")]
        rustix::fs::syncfs(File::open(&draft)?).map_err(io::Error::from)?;

        // Another process may have unpacked it meanwhile, and may be using it.
        let _lock = cache.lock()?;
        if let Some(other) = Self::open(&image.dir) {
            return Ok(other);
        }
        if image.dir.symlink_metadata().is_ok() {
            fs::rename(&image.dir, work.join("damaged"))?;
        }
        fs::rename(&draft, &image.dir)?;
        Ok(image)
    }
}
