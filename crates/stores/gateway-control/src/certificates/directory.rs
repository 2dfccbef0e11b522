//! Follows a directory of certificates. A pair of files that becomes unusable leaves its old certificate in force.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use serving::routes::Pending;
use types::ColdSort;

use super::Certificates;
use super::certificate::Certificate;

const SCAN_EVERY: Duration = Duration::from_secs(2);

/// A directory of PEM files.
pub struct Directory {
    path: PathBuf,
    certificates: Arc<Certificates>,
    /// By the file of the key.
    pairs: BTreeMap<PathBuf, Pair>,
}

#[derive(Default)]
struct Pair {
    /// When the two files were written, and their lengths.
    stamps: [Option<(SystemTime, u64)>; 2],
    certificate: Option<Arc<Certificate>>,
    error: Option<String>,
}

impl Directory {
    /// Loads the certificates. At the start, an unusable one is an error.
    pub fn open(path: PathBuf, certificates: Arc<Certificates>) -> Result<Directory, String> {
        let mut directory = Directory { path, certificates, pairs: BTreeMap::new() };
        directory.scan()?;
        if directory.pairs.is_empty() {
            tracing::warn!(path = %directory.path.display(), "no certificates found: name them NAME.crt and NAME.key");
        }
        Ok(directory)
    }

    /// Loads changed files until it is dropped.
    pub fn follow(self) -> Pending<'static, ()> {
        Box::pin(self.scan_for_ever())
    }

    async fn scan_for_ever(mut self) {
        let mut reported = None;
        loop {
            tokio::time::sleep(SCAN_EVERY).await;
            let error = self.scan().err();
            if error.is_some() && error != reported {
                tracing::error!(error, "cannot load a site's certificate: the old one stays in use");
            }
            reported = error;
        }
    }

    fn scan(&mut self) -> Result<(), String> {
        let found =
            find_pairs(&self.path, true).map_err(|error| format!("{}: {error}", self.path.display()))?;
        self.pairs.retain(|key, _| found.contains_key(key));
        for (key, chain) in found {
            let stamp = |path| fs::metadata(path).and_then(|file| Ok((file.modified()?, file.len()))).ok();
            let (stamps, pair) = ([&chain, &key].map(stamp), self.pairs.entry(key.clone()).or_default());
            if std::mem::replace(&mut pair.stamps, stamps) != stamps || pair.error.is_some() {
                match Certificate::from_files(&chain, &key) {
                    Ok(loaded) => {
                        tracing::info!(hosts = ?loaded.names, "loaded a site's certificate");
                        (pair.certificate, pair.error) = (Some(Arc::new(loaded)), None);
                    }
                    Err(error) => pair.error = Some(error),
                }
            }
        }
        // Of two for one name, the one that lasts longer wins.
        let mut all: Vec<_> = self.pairs.values().filter_map(|pair| pair.certificate.as_ref()).collect();
        all.cold_sort_by_key(|certificate| certificate.expires_at);
        let by_name =
            all.into_iter().flat_map(|it| it.names.iter().map(move |name| (name.clone(), it.clone())));
        self.certificates.files.store(Arc::new(by_name.collect()));
        let errors: Vec<_> = self.pairs.values().filter_map(|pair| pair.error.as_deref()).collect();
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }
}

/// The files of keys, each with that of its chain, as OpenSSL's users, certbot, mkcert and Kubernetes name them.
fn find_pairs(directory: &Path, descends: bool) -> io::Result<BTreeMap<PathBuf, PathBuf>> {
    let mut pairs = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }
        let stems = match name.strip_suffix(".key").or_else(|| name.strip_suffix("-key.pem")) {
            _ if path.is_dir() && descends => {
                pairs.extend(find_pairs(&path, false)?);
                continue;
            }
            Some(stem) => vec![stem],
            None if name == "privkey.pem" || name == "key.pem" => vec!["fullchain", "cert"],
            None => continue,
        };
        let chains: Vec<_> = stems
            .iter()
            .flat_map(|stem| ["crt", "pem", "cer"].map(|kind| directory.join(format!("{stem}.{kind}"))))
            .collect();
        pairs.insert(path, chains.iter().find(|chain| chain.exists()).unwrap_or(&chains[0]).clone());
    }
    Ok(pairs)
}
