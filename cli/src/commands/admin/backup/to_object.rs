//! Writes a backup to a new object in an object store.

use std::pin::pin;

use anyhow::{anyhow, bail};

use super::download::Failure;
use super::subject::Subject;
use crate::backup_file::Verified;
use crate::object_storage::{Location, PartSize, Series, Upload};

/// Returns the object, which appears only when it is complete and verified. A failed or cancelled upload is discarded.
pub(super) async fn create(
    subject: &Subject,
    location: &Location,
    writer: Option<&str>,
    part_size: PartSize,
    cancelled: impl Future<Output = ()>,
) -> anyhow::Result<(Location, Verified)> {
    let mut cancelled = pin!(cancelled);
    let mut attempt = 1;
    loop {
        let (object, series, mut upload) = tokio::select! {
            begun = begin(subject, location, writer, part_size) => begun?,
            () = &mut cancelled => bail!("cancelled"),
        };
        let copied = tokio::select! {
            copied = copy(subject, series, &mut upload) => copied,
            () = &mut cancelled => Err(Failure::Permanent(anyhow!("cancelled"))),
        };
        // The last request is not cancelled, because its outcome would be unknown.
        let failure = match copied {
            Ok(summary) => match upload.complete().await {
                Ok(()) => return Ok((object, summary)),
                Err(error) => Failure::Permanent(error),
            },
            Err(failure) => failure,
        };
        upload.abort().await;
        failure.prepare_retry(attempt).await?;
        attempt += 1;
    }
}

/// Only a generated name states a series.
async fn begin(
    subject: &Subject,
    location: &Location,
    writer: Option<&str>,
    part_size: PartSize,
) -> anyhow::Result<(Location, Option<Series>, Upload)> {
    let (object, series) = match location.url.is_prefix {
        true => {
            let series = subject.current_series().await?;
            (location.new_backup(series, writer).await?, Some(series))
        }
        false => (location.clone(), None),
    };
    let upload = Upload::begin(&object, part_size).await?;
    Ok((object, series, upload))
}

async fn copy(subject: &Subject, series: Option<Series>, upload: &mut Upload) -> Result<Verified, Failure> {
    let (writer, sending) = upload.pipe();
    let (downloaded, sent) = tokio::join!(subject.download(series, writer), sending);
    sent.map_err(Failure::Permanent).and(downloaded)
}
