//! Responses of S3: headers, error codes, XML.

use bytes::Bytes;
use http::{Response, StatusCode};
use storage::cold::ObjectInfo;

use super::body::ResponseBody;
use super::request::{Listing, to_token};

macro_rules! errors {
    ($($code:ident $(($what:ident: $type:ty))? = $status:literal, $message:expr;)*) => {
        /// An error of S3, named as its code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum S3Error {
            $($code $(($type))?,)*
        }

        impl S3Error {
            /// Status, code, message.
            fn parts(self) -> (u16, &'static str, &'static str) {
                match self {
                    $(Self::$code $(($what))? => ($status, stringify!($code), $message),)*
                }
            }
        }
    };
}
errors! {
    AccessDenied = 403, "Access Denied";
    AuthorizationHeaderMalformed = 400, "The authorization header that you provided is not valid.";
    BadDigest = 400, "The CRC32C you specified did not match what we received.";
    ConditionalRequestConflict = 409, "A conflicting operation occurred during the request.";
    XAmzContentSHA256Mismatch = 400, "The provided 'x-amz-content-sha256' header does not match what was computed.";
    ExpiredToken = 403, "The provided token has expired.";
    InternalError = 500, "We encountered an internal error. Please try again.";
    InvalidAccessKeyId = 403, "The AWS access key ID that you provided does not exist in our records.";
    InvalidArgument(what: &'static str) = 400, what;
    InvalidObjectState = 403, "The operation is not valid for the storage class of the object.";
    InvalidPart = 400, "One or more of the specified parts could not be found, or is another.";
    InvalidRange = 416, "The requested range is not satisfiable";
    InvalidRequest(what: &'static str) = 400, what;
    MethodNotAllowed = 405, "The specified method is not allowed against this resource.";
    NoSuchBucket = 404, "The specified bucket does not exist";
    NoSuchKey = 404, "The specified key does not exist.";
    NoSuchUpload = 404, "The specified multipart upload does not exist.";
    PreconditionFailed = 412, "At least one of the pre-conditions you specified did not hold";
    RequestTimeTooSkewed = 403, "The difference between the request time and the server's time is too large.";
    ServiceUnavailable = 503, "Service is unable to handle request.";
    SignatureDoesNotMatch = 403, "The request signature that the server calculated does not match the signature that you provided.";
    SlowDown = 503, "Please reduce your request rate.";
}

impl S3Error {
    /// As a response.
    pub(super) fn answer(self) -> Response<ResponseBody> {
        let (status, code, message) = self.parts();
        let error = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
        xml(status, &error)
    }
}

/// A response without a body.
pub(super) fn done(status: u16) -> Response<ResponseBody> {
    with_body(status, Bytes::new())
}

/// An upload in parts has begun, with this id.
pub(super) fn begun(key: &str, upload: u64) -> Response<ResponseBody> {
    let content = format!("<UploadId>{upload}</UploadId>");
    upload_result(key, "InitiateMultipartUploadResult", &content)
}

/// A part was stored, with this tag.
pub(super) fn took(tag: &str) -> Response<ResponseBody> {
    let mut answer = done(200);
    answer.headers_mut().insert("etag", value(&format!("\"{tag}\"")));
    answer
}

/// An upload in parts was completed.
pub(super) fn completed(key: &str) -> Response<ResponseBody> {
    upload_result(key, "CompleteMultipartUploadResult", "")
}

fn upload_result(key: &str, what: &str, content: &str) -> Response<ResponseBody> {
    let bucket = super::BUCKET;
    let result = format!(
        "<{what} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Bucket>{bucket}</Bucket><Key>{key}</Key>{content}</{what}>"
    );
    xml(200, &result)
}

fn xml(status: u16, element: &str) -> Response<ResponseBody> {
    let body = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{element}");
    let mut answer = with_body(status, Bytes::from(body));
    answer.headers_mut().insert("content-type", value("application/xml"));
    answer
}

/// A range of an object, which has `total` bytes.
pub(super) fn part(bytes: Bytes, first: u64, total: u64) -> Response<ResponseBody> {
    let last = first + bytes.len() as u64 - 1;
    let mut answer = with_body(206, bytes);
    let range = format!("bytes {first}-{last}/{total}");
    answer.headers_mut().insert("content-range", value(&range));
    answer
}

/// A whole object.
pub(super) fn whole(bytes: Bytes) -> Response<ResponseBody> {
    with_body(200, bytes)
}

/// A page of keys; `more`: it is not the last one. Keys hold nothing that XML would have to escape.
pub(super) fn page(listing: &Listing, keys: &[ObjectInfo], more: bool) -> Response<ResponseBody> {
    let element = |ObjectInfo { key, len, is_archived }: &ObjectInfo| {
        let size = len.map_or_else(String::new, |len| format!("<Size>{len}</Size>"));
        let class = if *is_archived { "GLACIER" } else { "STANDARD" };
        format!("<Contents><Key>{key}</Key>{size}<StorageClass>{class}</StorageClass></Contents>")
    };
    let contents: String = keys.iter().map(element).collect();
    let next = keys.last().filter(|_| more).map_or_else(String::new, |last| {
        format!("<NextContinuationToken>{}</NextContinuationToken>", to_token(&last.key))
    });
    let result = format!(
        "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Name>{}</Name><Prefix>{}</Prefix>{next}\
         <KeyCount>{}</KeyCount><MaxKeys>{}</MaxKeys><IsTruncated>{more}</IsTruncated>{contents}</ListBucketResult>",
        super::BUCKET,
        listing.prefix,
        keys.len(),
        listing.keys_max,
    );
    xml(200, &result)
}

fn with_body(status: u16, body: Bytes) -> Response<ResponseBody> {
    let mut answer = Response::new(ResponseBody::whole(body));
    *answer.status_mut() = StatusCode::from_u16(status).expect("a status of S3");
    answer
}

/// A header value made of visible ASCII.
pub(super) fn value(text: &str) -> http::HeaderValue {
    http::HeaderValue::from_str(text).expect("it is visible ASCII")
}
