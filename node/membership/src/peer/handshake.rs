//! The handshake: the first frame in each direction, in which both nodes introduce themselves.
//!
//! The connecting node sends the magic and a frame `u8 version | u8 purpose | postcard(Hello) | formats | extension`.
//! The other one answers with a frame `u8 version | postcard(Welcome) | formats | extension`. The [`LogFormats`] are `u8
//! supported | u8 agreed`, and the extension takes the rest.
//! Whether the nodes stay connected is decided by the [`HandshakePolicy`] of each.

use std::{io, net::SocketAddr};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{StreamExt, future::BoxFuture};
use net::rt::{self, TcpStream};
use node_model::stream::versioned::explain;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};

use super::{ConnectError, MAGIC, PeerOptions, frame};
use crate::identity::{Exclusion, Hello, LogFormats};

/// The version of the handshake and of the frames after it.
const VERSION: u8 = 1;

/// Longest frame of a handshake, bytes. Most of it is the list of members.
const HELLO_BYTES_MAX: usize = 64 << 10;

/// How much is read from a connection at once, bytes.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// Most bytes of a connection that the operating system may hold unsent: on a slow network, the lanes that are
/// served first would wait behind more.
const UNSENT_BYTES_MAX: u32 = 256 << 10;

/// Why a node refuses a connection.
#[derive(Clone, Debug)]
pub struct HandshakeRefusal {
    /// For the logs of both nodes.
    pub reason: String,
    /// Whether the other node must end.
    pub exclusion: Option<Exclusion>,
}

impl From<String> for HandshakeRefusal {
    fn from(reason: String) -> Self {
        let exclusion = None;
        Self { reason, exclusion }
    }
}

/// Decides which nodes this one connects to.
pub trait HandshakePolicy: Send + Sync + 'static {
    /// This node's present introduction.
    fn hello(&self) -> Hello;

    /// Whether to stay connected to the node with this hello and this extension. May store what it learns from them first.
    ///
    /// # Errors
    /// The reason why not.
    fn admit<'a>(&'a self, theirs: &'a Hello, extension: &'a [u8]) -> BoxFuture<'a, Result<(), HandshakeRefusal>>;

    /// Whether connections without authentication are still needed, if the settings allow them at all.
    fn needs_plain_peers(&self) -> bool {
        true
    }

    /// Whether the node with this hello must end.
    fn exclusion(&self, _theirs: &Hello) -> Option<Exclusion> {
        None
    }

    /// The extension of this node's hello, as JSON. It includes `exclusion`, the reason why the other node must exit. It is
    /// omitted if it does not fit into the frame.
    fn extension(&self, _exclusion: Option<Exclusion>) -> Vec<u8> {
        Vec::new()
    }

    /// Called with every hello and its extension, whether or not the peer is admitted. It may stop
    /// this node.
    fn observe(&self, _theirs: &Hello, _extension: &[u8]) {}
}

/// Why a node connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Purpose {
    /// To learn which node is there, and disconnect.
    Identify = 1,
    /// To send requests.
    Connect = 2,
    /// To send urgent requests, beside the main connection.
    Urgent = 3,
}

/// The answer to a hello.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Welcome {
    pub(super) hello: Hello,
    /// Why the node refuses the connection, if so.
    pub(super) refusal: Option<String>,
}

/// Reads the frames of a connection. Its inner IO is written to directly.
pub(super) type FrameReader<IO> = FramedRead<IO, LengthDelimitedCodec>;

/// Reads frames no longer than those of a handshake.
pub(super) fn frames<IO: AsyncRead>(io: IO) -> FrameReader<IO> {
    FramedRead::with_capacity(io, frame::codec(HELLO_BYTES_MAX), READ_BUFFER_BYTES)
}

/// Allows longer frames, after the handshake.
pub(super) fn allow_payloads<IO: AsyncRead>(frames: &mut FrameReader<IO>, payload_bytes_max: usize) {
    frames
        .decoder_mut()
        .set_max_frame_length(frame::HEADER_BYTES + payload_bytes_max);
}

impl From<HandshakeRefusal> for ConnectError {
    fn from(refusal: HandshakeRefusal) -> Self {
        Self::Rejected(refusal.reason)
    }
}

/// Opens a connection, encrypted if that is configured.
async fn open(
    policy: &dyn HandshakePolicy,
    address: &str,
    resolved: &[SocketAddr],
    options: &PeerOptions,
) -> Result<TcpStream, ConnectError> {
    let plain = async || {
        let io = TcpStream::connect_any(resolved, options.handshake).await?;
        io.set_nodelay(true)?;
        // Not every operating system has this option, and fast networks do not need it.
        drop(io.set_unsent_max(UNSENT_BYTES_MAX));
        Ok::<_, ConnectError>(io)
    };
    let io = plain().await?;
    let Some(encryption) = &options.encryption else {
        return Ok(io);
    };
    match rt::timeout(options.handshake, encryption.connect(address, io)).await {
        // While a cluster changes over, some nodes don't encrypt yet.
        Ok(Err(_)) if encryption.allows_plain_nodes() && policy.needs_plain_peers() => plain().await,
        Ok(encrypted) => Ok(encrypted?),
        Err(rt::Elapsed) => Err(ConnectError::TlsTimeout),
    }
}

/// Connects to an address and exchanges introductions. The lookup, TCP, TLS and the exchange each have their own deadline.
pub(super) async fn connect(
    policy: &dyn HandshakePolicy,
    address: &str,
    purpose: Purpose,
    options: &PeerOptions,
) -> Result<(FrameReader<TcpStream>, Welcome, Bytes), ConnectError> {
    let resolved = options.resolver.resolve(address).await.map_err(ConnectError::Resolve)?;
    let io = open(policy, address, &resolved, options).await?;
    let mut frames = frames(io);
    let exchange = async {
        send_hello(&mut frames, purpose, &policy.hello(), &policy.extension(None)).await?;
        let (welcome, extension) = read_welcome(&mut frames).await?;
        policy.observe(&welcome.hello, &extension);
        Ok::<_, ConnectError>((welcome, extension))
    };
    match rt::timeout(options.handshake, exchange).await {
        Ok(answered) => answered.map(|(welcome, extension)| (frames, welcome, extension)),
        Err(rt::Elapsed) => Err(ConnectError::HandshakeTimeout),
    }
}

/// Asks the node at an address for its hello and its extension, on a connection of its own.
///
/// # Errors
/// If the connection or the handshake fails.
pub(crate) async fn identify(
    policy: &dyn HandshakePolicy,
    address: &str,
    options: &PeerOptions,
) -> Result<(Hello, Bytes), ConnectError> {
    let (_, welcome, extension) = connect(policy, address, Purpose::Identify, options).await?;
    match welcome.refusal {
        Some(refusal) => Err(ConnectError::Rejected(refusal)),
        None => Ok((welcome.hello, extension)),
    }
}

pub(super) async fn send_hello<IO>(
    frames: &mut FrameReader<IO>,
    purpose: Purpose,
    hello: &Hello,
    extension: &[u8],
) -> io::Result<()>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let head = [VERSION, purpose as u8];
    send(frames, MAGIC, &head, hello, hello.formats, extension).await
}

pub(super) async fn send_welcome<IO>(
    frames: &mut FrameReader<IO>,
    welcome: &Welcome,
    extension: &[u8],
) -> io::Result<()>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    send(frames, &[], &[VERSION], welcome, welcome.hello.formats, extension).await
}

/// Reads a hello, after its magic, and the extension sent with it.
///
/// # Errors
/// If it is malformed or of another version.
pub(super) async fn read_hello<IO>(frames: &mut FrameReader<IO>) -> Result<(Purpose, Hello, Bytes), ConnectError>
where
    IO: AsyncRead + Unpin,
{
    let mut frame = read(frames).await?;
    let purpose = match frame.try_get_u8() {
        Ok(1) => Purpose::Identify,
        Ok(2) => Purpose::Connect,
        Ok(3) => Purpose::Urgent,
        _ => return Err(ConnectError::Malformed("unknown purpose")),
    };
    let (hello, formats, extension) = parse::<Hello>(&frame)?;
    Ok((purpose, Hello { formats, ..hello }, extension))
}

/// Reads the answer to a hello, and the extension sent with it.
///
/// # Errors
/// If it is malformed or of another version.
pub(super) async fn read_welcome<IO: AsyncRead + Unpin>(
    frames: &mut FrameReader<IO>,
) -> Result<(Welcome, Bytes), ConnectError> {
    let frame = read(frames).await?;
    let (mut welcome, formats, extension) = parse::<Welcome>(&frame)?;
    welcome.hello.formats = formats;
    Ok((welcome, extension))
}

async fn send<IO: AsyncRead + AsyncWrite + Unpin>(
    frames: &mut FrameReader<IO>,
    magic: &[u8],
    head: &[u8],
    body: &impl Serialize,
    formats: LogFormats,
    extension: &[u8],
) -> io::Result<()> {
    let mut body = postcard::to_vec(body).map_err(io::Error::other)?;
    body.extend([formats.supported, formats.agreed]);
    if head.len() + body.len() + extension.len() <= HELLO_BYTES_MAX {
        body.extend(extension);
    }
    let length = u32::try_from(head.len() + body.len()).map_err(io::Error::other)?;
    let mut bytes = BytesMut::from(magic);
    bytes.put_u32(length);
    bytes.put_slice(head);
    bytes.put_slice(&body);
    frames.get_mut().write_all(&bytes).await?;
    frames.get_mut().flush().await
}

async fn read<IO: AsyncRead + Unpin>(frames: &mut FrameReader<IO>) -> Result<Bytes, ConnectError> {
    let mut frame = frames.next().await.ok_or(ConnectError::Closed)??.freeze();
    match frame.try_get_u8() {
        Ok(VERSION) => Ok(frame),
        Ok(theirs) => Err(ConnectError::Version { theirs, ours: VERSION }),
        Err(_) => Err(ConnectError::Malformed("empty")),
    }
}

fn parse<T: DeserializeOwned>(frame: &Bytes) -> Result<(T, LogFormats, Bytes), ConnectError> {
    let (value, rest) = postcard::take_from_bytes(frame).map_err(|error| ConnectError::Malformed(explain(error)))?;
    // Release 0.1.0 may send no formats, and is then told why it is rejected.
    Ok(match *rest {
        [supported, agreed, ref extension @ ..] => {
            (value, LogFormats { supported, agreed }, frame.slice_ref(extension))
        }
        _ => (value, LogFormats::default(), Bytes::new()),
    })
}
