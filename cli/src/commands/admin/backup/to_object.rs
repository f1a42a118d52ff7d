//! Writes a backup to a new object in an object store.

use std::pin::pin;

use anyhow::{anyhow, bail};
use understudy_backup_file::Summary;

use super::download::{Failure, download};
use crate::commands::admin::client::Target;
use crate::object_storage::{Location, Upload};

/// The object appears only when it is complete and verified. A failed or cancelled upload is discarded.
pub(super) async fn create(
    target: &Target,
    object: &Location,
    cancelled: impl Future<Output = ()>,
) -> anyhow::Result<Summary> {
    let mut cancelled = pin!(cancelled);
    let mut attempt = 1;
    loop {
        let mut upload = tokio::select! {
            upload = Upload::begin(object) => upload?,
            () = &mut cancelled => bail!("cancelled"),
        };
        let copied = tokio::select! {
            copied = copy(target, &mut upload) => copied,
            () = &mut cancelled => Err(Failure::Permanent(anyhow!("cancelled"))),
        };
        // The last request is not cancelled, because its outcome would be unknown.
        let failure = match copied {
            Ok(summary) => match upload.complete().await {
                Ok(()) => return Ok(summary),
                Err(error) => Failure::Permanent(error),
            },
            Err(failure) => failure,
        };
        upload.abort().await;
        failure.prepare_retry(attempt).await?;
        attempt += 1;
    }
}

async fn copy(target: &Target, upload: &mut Upload) -> Result<Summary, Failure> {
    let (writer, sending) = upload.pipe();
    let (downloaded, sent) = tokio::join!(download(target, writer), sending);
    sent.map_err(Failure::Permanent).and(downloaded)
}
