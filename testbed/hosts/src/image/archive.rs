//! Reads an image from the output of `docker save`, or from an OCI image layout. Either may be a
//! directory or a tar file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

use flate2::bufread::MultiGzDecoder;
use oci_spec::image::{Arch, Descriptor, ImageConfiguration, ImageIndex, ImageManifest, Os};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};

use super::health::HealthConfig;
use super::layer::normalized;
use super::zstd;
use crate::error::ImageError;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Maximum bytes of a manifest or a config.
const JSON_BYTES_MAX: u64 = 16 << 20;

/// Maximum number of indexes above a manifest.
const NESTING_MAX: usize = 4;

pub(super) enum Archive {
    Directory(PathBuf),
    /// A tar file, and the place of each entry in it.
    Tar {
        path: PathBuf,
        entries: BTreeMap<PathBuf, Range<u64>>,
    },
}

/// The image in an archive.
pub(super) struct Content {
    /// The SHA-256 of its config, in hexadecimal.
    pub(super) hash: String,
    pub(super) config: ImageConfiguration,
    pub(super) health: HealthConfig,
    /// The lowest comes first.
    pub(super) layers: Vec<Layer>,
}

pub(super) struct Layer {
    path: PathBuf,
    /// The digest of its bytes without compression.
    diff_id: String,
}

/// An entry of Docker's `manifest.json`: the paths of the parts of one image.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Parts {
    config: PathBuf,
    layers: Option<Vec<PathBuf>>,
}

/// The fields of a config that only Docker's format has.
#[derive(Deserialize)]
struct DockerConfig {
    config: Option<HealthConfig>,
}

fn invalid(why: impl ToString) -> ImageError {
    ImageError::Invalid(why.to_string())
}

impl Archive {
    /// Opens an archive. A compressed one is copied into `work`, since it is not read in order.
    pub(super) fn open(path: &Path, work: &Path) -> Result<Self, ImageError> {
        if path.is_dir() {
            return Ok(Self::Directory(path.to_owned()));
        }

        let mut path = path.to_owned();
        let mut bytes = BufReader::new(File::open(&path)?);
        let start = bytes.fill_buf()?;
        if start.starts_with(&GZIP_MAGIC) || zstd::is_start(start) {
            path = work.join("decompressed");
            io::copy(&mut decompressed(bytes)?, &mut File::create(&path)?).map_err(invalid)?;
        }

        let entries = index(&path).map_err(|_| invalid("it is no complete tar file"))?;
        Ok(Self::Tar { path, entries })
    }

    fn entry(&self, name: &Path) -> Result<BufReader<io::Take<File>>, ImageError> {
        let missing = || invalid(format!("it has no {}", name.display()));
        let name = normalized(name);
        let (mut file, place) = match self {
            Self::Directory(dir) => {
                (File::open(dir.join(name)).map_err(|_| missing())?, 0..u64::MAX)
            }
            Self::Tar { path, entries } => {
                (File::open(path)?, entries.get(&name).ok_or_else(missing)?.clone())
            }
        };

        file.seek(SeekFrom::Start(place.start))?;
        Ok(BufReader::new(file.take(place.end - place.start)))
    }

    fn bytes(&self, name: &Path) -> Result<Vec<u8>, ImageError> {
        let mut bytes = Vec::new();
        self.entry(name)?.take(JSON_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn json<T: DeserializeOwned>(&self, name: &Path) -> Result<T, ImageError> {
        parse(name, &self.bytes(name)?)
    }

    /// Finds its one image.
    pub(super) fn content(&self) -> Result<Content, ImageError> {
        let of_docker = Path::new("manifest.json");
        let images = if self.entry(of_docker).is_ok() {
            self.json(of_docker)?
        } else {
            self.images_of(&self.json("index.json".as_ref())?, NESTING_MAX)?
        };
        let [parts] = <[Parts; 1]>::try_from(images)
            .map_err(|all| invalid(format!("it has {} images, and must have one", all.len())))?;

        let bytes = self.bytes(&parts.config)?;
        let config: ImageConfiguration = parse(&parts.config, &bytes)?;
        let of_docker: DockerConfig = parse(&parts.config, &bytes)?;

        let paths = parts.layers.unwrap_or_default();
        let diff_ids = config.rootfs().diff_ids().clone();
        if paths.len() != diff_ids.len() {
            return Err(invalid("its manifest and its config have different numbers of layers"));
        }

        let layers = paths.into_iter().zip(diff_ids).map(|(path, diff_id)| Layer { path, diff_id });
        Ok(Content {
            hash: hex::encode(Sha256::digest(&bytes)),
            config,
            health: of_docker.config.unwrap_or_default(),
            layers: layers.collect(),
        })
    }

    /// The images of an index that may run here.
    fn images_of(&self, index: &ImageIndex, nesting: usize) -> Result<Vec<Parts>, ImageError> {
        let fits = |entry: &&Descriptor| {
            let platform = entry.platform().as_ref();
            platform.is_none_or(|own| (own.os(), own.architecture()) == (&Os::Linux, &Arch::Amd64))
        };

        // One image may be listed under several tags.
        let mut blobs = Vec::from_iter(index.manifests().iter().filter(fits).map(blob_of));
        blobs.dedup();
        if let ([], Some(other)) =
            (&blobs[..], index.manifests().iter().find_map(|entry| entry.platform().as_ref()))
        {
            return Err(ImageError::Platform(format!("{}/{}", other.os(), other.architecture())));
        }

        let mut images = Vec::new();
        for blob in blobs {
            if let Some(inner) = self.json(&blob).ok().filter(|_| nesting > 0) {
                images.extend(self.images_of(&inner, nesting - 1)?);
                continue;
            }
            let manifest: ImageManifest = self.json(&blob)?;
            let layers = Some(manifest.layers().iter().map(blob_of).collect());
            images.push(Parts { config: blob_of(manifest.config()), layers });
        }
        Ok(images)
    }

    /// Gives the tar file of a layer to `apply`, and then verifies it.
    pub(super) fn read_layer(
        &self,
        layer: &Layer,
        apply: impl FnOnce(&mut dyn Read) -> io::Result<()>,
    ) -> Result<(), ImageError> {
        let mut bytes =
            Hashing { bytes: decompressed(self.entry(&layer.path)?)?, hash: Sha256::new() };
        let read = apply(&mut bytes).and_then(|()| io::copy(&mut bytes, &mut io::sink()));

        let name = layer.path.display();
        match read {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Err(error.into()),
            Err(error) => Err(invalid(format!("its layer {name} cannot be unpacked: {error}"))),
            Ok(_) if layer.diff_id == format!("sha256:{}", hex::encode(bytes.hash.finalize())) => {
                Ok(())
            }
            Ok(_) => Err(invalid(format!("its layer {name} does not match its digest"))),
        }
    }
}

fn parse<T: DeserializeOwned>(name: &Path, bytes: &[u8]) -> Result<T, ImageError> {
    serde_json::from_slice(bytes)
        .map_err(|error| invalid(format!("in {}: {error}", name.display())))
}

fn blob_of(descriptor: &Descriptor) -> PathBuf {
    let digest = descriptor.digest();
    format!("blobs/{}/{}", digest.algorithm(), digest.digest()).into()
}

/// The place of each file in a tar file. Docker stores a repeated layer as a link.
fn index(path: &Path) -> io::Result<BTreeMap<PathBuf, Range<u64>>> {
    let mut places = BTreeMap::new();
    let mut links = Vec::new();
    for entry in tar::Archive::new(File::open(path)?).entries_with_seek()? {
        let entry = entry?;
        let name = normalized(&entry.path()?);
        let start = entry.raw_file_position();

        match entry.link_name()? {
            Some(target) => links.push((normalized(&name.with_file_name(&*target)), name)),
            None => _ = places.insert(name, start..start.saturating_add(entry.size())),
        }
    }

    for (target, name) in links {
        places.extend(places.get(&target).cloned().map(|place| (name, place)));
    }
    Ok(places)
}

/// The bytes of a file that may be compressed. Docker's format does not say whether it is.
fn decompressed(mut bytes: impl BufRead + 'static) -> io::Result<Box<dyn Read>> {
    let start = bytes.fill_buf()?;
    Ok(if start.starts_with(&GZIP_MAGIC) {
        Box::new(MultiGzDecoder::new(bytes))
    } else if zstd::is_start(start) {
        Box::new(zstd::Frames::new(bytes))
    } else {
        Box::new(bytes)
    })
}

/// Hashes what is read through it.
struct Hashing {
    bytes: Box<dyn Read>,
    hash: Sha256,
}

impl Read for Hashing {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.bytes.read(buffer)?;
        self.hash.update(&buffer[..length]);
        Ok(length)
    }
}
