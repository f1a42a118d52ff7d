//! Produces a long response in a task of its own, which gives up the request's memory if the client stops reading.

use std::io;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::header::CONTENT_LENGTH;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::request::budget::Reservation;
use crate::response::Response;

const PIECE_BYTES: usize = 64 << 10;

/// For the client to take one piece, and all of them.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(300);

/// `None` follows the last piece, so that a response that breaks off does not look complete.
type Pieces = mpsc::Sender<Option<Bytes>>;

pub(crate) fn with_reservation(response: Response, reservation: Reservation) -> Response {
    let length = response.body().size_hint().exact();
    if length.is_some_and(|length| length <= PIECE_BYTES as u64) {
        return response;
    }
    let ((mut head, body), (sender, receiver)) = (response.into_parts(), mpsc::channel(1));
    head.headers.extend(length.map(|length| (CONTENT_LENGTH, length.into())));
    tokio::spawn(async move {
        _ = timeout(TOTAL_TIMEOUT, send(body.into_data_stream(), sender)).await;
        drop(reservation);
    });
    let pieces = stream::try_unfold(receiver, |mut receiver| async move {
        let piece = receiver.recv().await.ok_or_else(|| io::Error::other("the response has broken off"))?;
        Ok::<_, io::Error>(piece.map(|piece| (piece, receiver)))
    });
    Response::from_parts(head, Body::from_stream(pieces))
}

/// The pieces are copies, so none that waits in a socket keeps a large buffer alive.
async fn send(mut body: BodyDataStream, pieces: Pieces) -> Option<()> {
    let mut piece = Vec::new();
    while let Some(data) = body.next().await {
        for part in data.ok()?.chunks(PIECE_BYTES) {
            piece.extend_from_slice(part);
            if piece.len() >= PIECE_BYTES {
                pieces.send_timeout(Some(std::mem::take(&mut piece).into()), PIECE_TIMEOUT).await.ok()?;
                // Encoding the rows never waits by itself.
                tokio::task::yield_now().await;
            }
        }
    }
    pieces.send_timeout(Some(piece.into()), PIECE_TIMEOUT).await.ok()?;
    pieces.send_timeout(None, PIECE_TIMEOUT).await.ok()
}
