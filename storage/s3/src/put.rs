//! Puts: small objects whole, large ones as multipart uploads with several parts at a time.
//!
//! Both are conditional by `If-None-Match: *`, a multipart upload when it is completed. Until then its parts are invisible, and a
//! failed part is sent again without the others. S3 checks the condition of uploads since 2024. Other stores may check it only for
//! puts, which [`S3ColdStore::probe_multipart`] detects.

use std::time::Duration;

use aws_sdk_s3::{
    config::{AsyncSleep, http::HttpResponse},
    error::{ProvideErrorMetadata, SdkError},
    primitives::ByteStream,
    types::{ChecksumAlgorithm, CompletedMultipartUpload, CompletedPart, ServerSideEncryption},
};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use storage::error::ColdError;

use super::{S3ColdStore, body::Pieces, error::error_response, invalid, options::Encryption};

/// Attempts of a put that conflicts with another one of the same name (409), and the pause before the second attempt. Each further
/// pause is twice as long: 1.5 s in all. The SDK's timer measures them, because the caller may have replaced it.
const ATTEMPTS_MAX: u32 = 5;
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);

/// How many parts of an object are sent at the same time.
const CONCURRENT_PARTS: usize = 4;

/// The outcome of a conditional put or upload.
#[derive(Debug)]
pub(super) enum PutOutcome {
    Stored,
    /// An object of this name exists.
    Exists,
    /// Another put of the same name was in progress. Nothing was written; a retry decides.
    Conflict(ColdError),
    /// The upload doesn't exist any more: it was completed and the response was lost, or it was aborted.
    NoSuchUpload(ColdError),
}

impl S3ColdStore {
    pub(super) async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ColdError> {
        let full = self.full_key(key)?;
        let pieces = Pieces::new(pieces);
        // An object that is hardly larger than one part gains nothing from a multipart upload.
        let is_multipart = pieces.len() / 2 >= self.part;
        let mut pause = CONFLICT_PAUSE;
        for attempt in 1.. {
            let outcome = match is_multipart {
                true => self.put_multipart(&full, &pieces, self.part).await?,
                false => self.put_whole(&full, &pieces).await?,
            };
            match outcome {
                PutOutcome::Stored => break,
                PutOutcome::Exists => return Err(ColdError::Exists),
                PutOutcome::Conflict(_) if attempt < ATTEMPTS_MAX => {
                    self.sleep.sleep(pause).await;
                    pause *= 2;
                }
                PutOutcome::Conflict(error) => return Err(error),
                PutOutcome::NoSuchUpload(error) => {
                    return Err(self.get(key, 0..1).await.map_or(error, |_| ColdError::Exists));
                }
            }
        }
        Ok(())
    }

    async fn put_whole(&self, full: &str, pieces: &Pieces) -> Result<PutOutcome, ColdError> {
        let (encryption, kms_key) = self.encryption();
        let request = self
            .client
            .put_object()
            .bucket(&self.address.bucket)
            .key(full)
            .if_none_match("*")
            .content_length(length(full, pieces)?)
            .checksum_crc32_c(pieces.crc32c())
            .set_server_side_encryption(encryption)
            .set_ssekms_key_id(kms_key)
            .body(ByteStream::new(pieces.to_body()));
        match request.send().await {
            Ok(_) => Ok(PutOutcome::Stored),
            Err(error) => self.refused(&error, "PutObject", full),
        }
    }

    /// Sends an object as a multipart upload with parts of `part` bytes. A failed upload is aborted. If that fails, too, its parts
    /// remain, invisible, until a lifecycle rule of the bucket removes them.
    pub(super) async fn put_multipart(&self, full: &str, pieces: &Pieces, part: u64) -> Result<PutOutcome, ColdError> {
        let upload = self.create_upload(full).await?;
        let outcome = self.send_parts(full, &upload, pieces.parts(part)).await;
        if !matches!(outcome, Ok(PutOutcome::Stored | PutOutcome::NoSuchUpload(_))) {
            drop(self.abort_upload(full, &upload).await);
        }
        outcome
    }

    /// Creates a multipart upload, and returns its id.
    pub(super) async fn create_upload(&self, full: &str) -> Result<String, ColdError> {
        let (encryption, kms_key) = self.encryption();
        let request = self
            .client
            .create_multipart_upload()
            .bucket(&self.address.bucket)
            .key(full)
            .checksum_algorithm(ChecksumAlgorithm::Crc32C)
            .set_server_side_encryption(encryption)
            .set_ssekms_key_id(kms_key);
        let created = request.send().await;
        let created = created.map_err(|error| self.address.error(&error, "CreateMultipartUpload", full))?;
        let without_id = || {
            invalid(format!(
                "CreateMultipartUpload of {full}: the response has no upload id"
            ))
        };
        created.upload_id().map(str::to_owned).ok_or_else(without_id)
    }

    /// Aborts a multipart upload, which deletes its parts.
    pub(super) async fn abort_upload(&self, full: &str, upload: &str) -> Result<(), ColdError> {
        let request = self.client.abort_multipart_upload().bucket(&self.address.bucket);
        let aborted = request.key(full).upload_id(upload).send().await;
        aborted.map_err(|error| self.address.error(&error, "AbortMultipartUpload", full))?;
        Ok(())
    }

    /// Sends the parts of an upload, and completes it.
    async fn send_parts(&self, full: &str, upload: &str, parts: Vec<Pieces>) -> Result<PutOutcome, ColdError> {
        let parts = (1..).zip(parts);
        let sent = parts.map(|(number, part)| self.send_part(full, upload, number, part));
        let sent: Vec<CompletedPart> = stream::iter(sent).buffered(CONCURRENT_PARTS).try_collect().await?;
        let request = self
            .client
            .complete_multipart_upload()
            .bucket(&self.address.bucket)
            .key(full)
            .upload_id(upload)
            .if_none_match("*")
            .multipart_upload(CompletedMultipartUpload::builder().set_parts(Some(sent)).build());
        match request.send().await {
            Ok(_) => Ok(PutOutcome::Stored),
            Err(error) if error.code() == Some("NoSuchUpload") => {
                let error = self.address.error(&error, "CompleteMultipartUpload", full);
                Ok(PutOutcome::NoSuchUpload(error))
            }
            Err(error) => self.refused(&error, "CompleteMultipartUpload", full),
        }
    }

    async fn send_part(&self, full: &str, upload: &str, number: i32, part: Pieces) -> Result<CompletedPart, ColdError> {
        let checksum = part.crc32c();
        let request = self
            .client
            .upload_part()
            .bucket(&self.address.bucket)
            .key(full)
            .upload_id(upload)
            .part_number(number)
            .content_length(length(full, &part)?)
            .checksum_crc32_c(&checksum)
            .body(ByteStream::new(part.to_body()));
        let sent = request.send().await;
        let sent = sent.map_err(|error| self.address.error(&error, &format!("UploadPart {number}"), full))?;
        let part = CompletedPart::builder().part_number(number).checksum_crc32_c(checksum);
        Ok(part.set_e_tag(sent.e_tag().map(str::to_owned)).build())
    }

    /// The outcome of a conditional request that failed.
    fn refused<E>(&self, error: &SdkError<E, HttpResponse>, request: &str, full: &str) -> Result<PutOutcome, ColdError>
    where
        E: ProvideErrorMetadata + std::error::Error + 'static,
    {
        match error_response(error).map(|response| response.status) {
            Some(412) => Ok(PutOutcome::Exists),
            Some(409) => Ok(PutOutcome::Conflict(self.address.error(error, request, full))),
            _ => Err(self.address.error(error, request, full)),
        }
    }

    /// The server-side encryption of new objects, and the id of its key.
    fn encryption(&self) -> (Option<ServerSideEncryption>, Option<String>) {
        match &self.encryption {
            Encryption::BucketDefault => (None, None),
            Encryption::Aes256 => (Some(ServerSideEncryption::Aes256), None),
            Encryption::Kms(id) => (Some(ServerSideEncryption::AwsKms), Some(id.clone())),
        }
    }
}

fn length(full: &str, pieces: &Pieces) -> Result<i64, ColdError> {
    i64::try_from(pieces.len()).map_err(|_| invalid(format!("object {full} is too large")))
}
