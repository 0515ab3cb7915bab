//! An object store as a [passive agent](twostep_engine::passive), by `If-Match` and `If-None-Match`.

use std::io;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, RetryConfig, UpdateVersion};
use twostep_engine::passive::{Memory, Versioned, in_time};

/// Any store whose conditional writes go by ETags, such as S3 or `object_store::memory::InMemory`.
#[derive(Debug)]
pub struct ObjectMemory(pub Box<dyn ObjectStore>);

impl ObjectMemory {
    /// Opens `s3://BUCKET/PREFIX?OPTION=VALUE&…`. The options are those of `object_store`, such as
    /// `endpoint` and `region`. They override the variables `AWS_*`. The option `env=ONE_` also takes
    /// the variables `ONE_AWS_*`, so each store can have its own secret.
    ///
    /// # Errors
    /// If an option is unknown or has a wrong value.
    pub fn s3(url: &str) -> io::Result<ObjectMemory> {
        let (path, options) = split(url.trim_start_matches("s3://"), '?');
        let (bucket, prefix) = split(path, '/');
        // The leader tries again, and has other stores.
        let retry = RetryConfig {
            max_retries: 1,
            retry_timeout: Duration::from_secs(5),
            ..RetryConfig::default()
        };
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_retry(retry);
        for (key, value) in options
            .split_terminator('&')
            .map(|option| split(option, '='))
        {
            let settings = if key == "env" {
                variables(value)
            } else {
                vec![(key.to_owned(), value.to_owned())]
            };
            for (key, value) in settings {
                builder = builder.with_config(key.parse()?, value);
            }
        }
        Ok(ObjectMemory(Box::new(PrefixStore::new(
            builder.build()?,
            prefix,
        ))))
    }
}

impl Memory for ObjectMemory {
    async fn read(&self, key: &str) -> io::Result<Option<Versioned>> {
        in_time(self.get(key)).await
    }

    async fn swap(&self, key: &str, e_tag: Option<String>, bytes: Vec<u8>) -> io::Result<bool> {
        in_time(self.put(key, e_tag, bytes)).await
    }
}

impl ObjectMemory {
    async fn get(&self, key: &str) -> io::Result<Option<Versioned>> {
        let object = match self.0.get(&key.into()).await {
            Err(Error::NotFound { .. }) => return Ok(None),
            object => object?,
        };
        let version = object
            .meta
            .e_tag
            .clone()
            .ok_or_else(|| io::Error::other("it gives no ETags; use another store"))?;
        Ok(Some(Versioned {
            bytes: object.bytes().await?.into(),
            version,
        }))
    }

    async fn put(&self, key: &str, e_tag: Option<String>, bytes: Vec<u8>) -> io::Result<bool> {
        let mode = match e_tag {
            None => PutMode::Create,
            Some(_) => PutMode::Update(UpdateVersion {
                e_tag,
                version: None,
            }),
        };
        match self
            .0
            .put_opts(&key.into(), bytes.into(), mode.into())
            .await
        {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

fn split(text: &str, at: char) -> (&str, &str) {
    text.split_once(at).unwrap_or((text, ""))
}

fn variables(prefix: &str) -> Vec<(String, String)> {
    let own = std::env::vars_os().filter_map(|(name, value)| {
        Some((
            name.to_str()?.strip_prefix(prefix)?.to_lowercase(),
            value.into_string().ok()?,
        ))
    });
    own.filter(|(name, _)| name.starts_with("aws_")).collect()
}
