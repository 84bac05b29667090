//! The rest of `proto`.

use std::fmt::{Debug, Display};
use std::hash::Hash;

use raftring::proto::handshake::{
    Accepted, DIAL_BODY_BYTES_MAX, Endpoint, Established, Identity, Introduction, Membership, Refused,
    SnapshotPart, accept, judge, needs_body, write_link_accepted, write_link_request, write_no_content,
    write_pipeline_request, write_probing_request, write_refused, write_snapshot_offset,
    write_snapshot_partial_request, write_snapshot_request, write_stream_accepted, write_stream_request,
};
use raftring::proto::http::body::{BodyDecoder, BodyState, Marks};
use raftring::proto::http::head::name::{
    ACCEPT_ENCODING, ALLOW, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, DATE, EXPECT, HOST,
    TRAILER, TRANSFER_ENCODING, USER_AGENT, X_CONTENT_TYPE_OPTIONS, X_ETCD_CLUSTER_ID, X_MIN_CLUSTER_VERSION,
    X_PEER_URLS, X_RAFT_TO, X_RAFTRING_SNAPSHOT, X_RAFTRING_SNAPSHOT_OFFSET, X_SERVER_FROM, X_SERVER_VERSION,
};
use raftring::proto::http::head::{
    Framing, HEAD_BYTES_MAX, HEADERS_MAX, HeadSearch, HeadWriter, LinkAnswer, PeerHeaders, RequestHead,
    RequestOptions, ResponseHead, WholeHead,
};
use raftring::proto::http::{
    CHUNK_HEADER_BYTES, CHUNK_LEN_MAX, CHUNK_TRAILER, LAST_CHUNK, write_chunk_header,
};
use raftring::proto::peer_url::{PEER_URL_BYTES_MAX, PEER_URLS_MAX, PeerUrl, PeerUrls, Scheme};
use raftring::proto::snapshot::SnapshotIdentity;
use raftring::proto::version::Versions;
use raftring::{
    BodyError, ClusterId, DialRefusal, HeadError, Incompatible, MemberId, NotDialable, PeerUrlError, Refusal,
    StreamKind, Version,
};

variants!(Accepted { Stream { kind: StreamKind, peer: MemberId, echoes: bool },
    Pipeline { 0: Option<Introduction> }, Snapshot { 0: Option<Introduction> }, SnapshotPartial, Probing });
implements!(impl for Accepted: Clone + Debug + Eq + Send + Sync + Unpin);

const _: usize = DIAL_BODY_BYTES_MAX;

variants!(Endpoint { Pipeline, Stream, Snapshot, SnapshotPartial, Probing });
implements!(impl for Endpoint: Copy + Debug + Eq + Hash + Send + Sync + Unpin);
const _: &str = Endpoint::PIPELINE_PATH;
const _: &str = Endpoint::STREAM_PREFIX;
const _: &str = Endpoint::SNAPSHOT_PATH;
const _: &str = Endpoint::SNAPSHOT_PARTIAL_PATH;
const _: &str = Endpoint::PROBING_PATH;
function!(fn Endpoint::of_path(path: &str) -> Option<Endpoint>);
function!(fn Endpoint::is_below_raft(path: &str) -> bool);
function!(const fn Endpoint::method(this: Endpoint) -> Option<&'static str>);

fields!(Established { framing: Framing, echoes: bool });
implements!(impl for Established: Clone + Debug + Eq + Send + Sync + Unpin);

fields!(Identity { member: MemberId, cluster: ClusterId, versions: Versions, peer_urls: Option<PeerUrls>,
    echoes: bool });
implements!(impl for Identity: Clone + Debug + Eq + Send + Sync + Unpin);
function!(fn Identity::other_cluster(this: &Identity, received: Option<&str>) -> Option<String>);

fields!(Introduction { member: MemberId, peer_urls: PeerUrls });
implements!(impl for Introduction: Clone + Debug + Eq + Send + Sync + Unpin);

fields!(Refused { refusal: Refusal, endpoint: Option<Endpoint>, version_minor: u8,
    introduction: Option<Introduction> });
implements!(impl for Refused: Clone + Debug + Eq + Send + Sync + Unpin);
function!(const fn Refused::bad_head(error: HeadError) -> Refused);
function!(const fn Refused::later(refusal: Refusal, endpoint: Endpoint, version_minor: u8) -> Refused);

fields!(SnapshotPart { identity: Option<SnapshotIdentity>, offset: u64 });
implements!(impl for SnapshotPart: Copy + Debug + Default + Send + Sync + Unpin);

function!(fn accept(head: &RequestHead<'_>, own: &Identity, members: &impl Membership)
    -> Result<Accepted, Refused>);

function!(fn judge(head: &ResponseHead<'_>, body: &[u8], own: &Identity) -> Result<Established, DialRefusal>);
function!(const fn needs_body(head: &ResponseHead<'_>) -> bool);
function!(fn write_link_accepted(out: &mut Vec<u8>, own: &Identity, now_unix_s: u64));

function!(fn write_link_request(out: &mut Vec<u8>, own: &Identity, kind: StreamKind, to: MemberId,
    url: &PeerUrl));

function!(fn write_no_content(out: &mut Vec<u8>, own: &Identity, version_minor: u8, keep_alive: bool,
    now_unix_s: u64));

function!(fn write_pipeline_request(out: &mut Vec<u8>, own: &Identity, url: &PeerUrl, length: u64));
function!(fn write_probing_request(out: &mut Vec<u8>, url: &PeerUrl));
function!(fn write_refused(out: &mut Vec<u8>, refused: &Refused, own: &Identity, now_unix_s: u64));

function!(fn write_snapshot_offset(out: &mut Vec<u8>, own: &Identity, version_minor: u8, offset: u64,
    now_unix_s: u64));

function!(fn write_snapshot_partial_request(out: &mut Vec<u8>, own: &Identity, url: &PeerUrl,
    identity: SnapshotIdentity));

function!(fn write_snapshot_request(out: &mut Vec<u8>, own: &Identity, url: &PeerUrl, part: SnapshotPart));

function!(fn write_stream_accepted(out: &mut Vec<u8>, own: &Identity, version_minor: u8, echoes: bool,
    now_unix_s: u64));

function!(fn write_stream_request(out: &mut Vec<u8>, own: &Identity, kind: StreamKind, to: MemberId,
    url: &PeerUrl));

const _: usize = CHUNK_HEADER_BYTES;
const _: u64 = CHUNK_LEN_MAX;
const _: &[u8; 2] = CHUNK_TRAILER;
const _: &[u8; 5] = LAST_CHUNK;

implements!(impl for BodyDecoder: Clone + Debug + Send + Sync + Unpin);
function!(const fn BodyDecoder::new(framing: Framing) -> BodyDecoder);
function!(fn BodyDecoder::advance(this: &mut BodyDecoder, buf: &mut [u8], marks: &mut Marks)
    -> Result<BodyState, BodyError>);
function!(const fn BodyDecoder::is_between_chunks(this: &BodyDecoder) -> bool);
function!(const fn BodyDecoder::state(this: &BodyDecoder) -> BodyState);
function!(const fn BodyDecoder::handle_eof(this: &BodyDecoder) -> Result<(), BodyError>);
function!(const fn BodyDecoder::moved_bytes(this: &BodyDecoder) -> u64);

variants!(BodyState { Open, Ended });
implements!(impl for BodyState: Copy + Debug + Eq + Send + Sync + Unpin);

fields!(Marks { start: usize, end: usize, raw: usize, filled: usize });
implements!(impl for Marks: Copy + Debug + Default + Eq + Send + Sync + Unpin);
function!(const fn Marks::after_head(head: usize, filled: usize) -> Marks);
function!(const fn Marks::are_sound(this: &Marks, len: usize) -> bool);

variants!(Framing { None, Length { 0: u64 }, Chunked, UntilClose });
implements!(impl for Framing: Copy + Debug + Eq + Send + Sync + Unpin);

const _: usize = HEADERS_MAX;
const _: usize = HEAD_BYTES_MAX;

implements!(impl for HeadSearch: Clone + Debug + Send + Sync + Unpin);
function!(const fn HeadSearch::request() -> HeadSearch);
function!(const fn HeadSearch::response() -> HeadSearch);
function!(fn HeadSearch::find['a](this: &mut HeadSearch, bytes: &'a [u8])
    -> Result<Option<WholeHead<'a>>, HeadError>);

implements!(impl['a] for HeadWriter<'a>: Debug + Send + Sync + Unpin);
function!(fn HeadWriter::request['a](out: &'a mut Vec<u8>, method: &str, path: impl Display, host: &str)
    -> HeadWriter<'a>);
function!(fn HeadWriter::response['a](out: &'a mut Vec<u8>, version_minor: u8, status: u16)
    -> HeadWriter<'a>);
function!(fn HeadWriter::header['a](this: HeadWriter<'a>, name: &str, value: impl Display) -> HeadWriter<'a>);
function!(fn HeadWriter::header_if['a](this: HeadWriter<'a>, name: &str, value: Option<impl Display>)
    -> HeadWriter<'a>);
function!(fn HeadWriter::date['a](this: HeadWriter<'a>, unix_s: u64) -> HeadWriter<'a>);
function!(fn HeadWriter::keep_alive['a](this: HeadWriter<'a>, version_minor: u8, keep_alive: bool)
    -> HeadWriter<'a>);
function!(fn HeadWriter::end['a](this: HeadWriter<'a>));

variants!(LinkAnswer { Stream, Confirmed, Proxied });
implements!(impl for LinkAnswer: Copy + Debug + Eq + Send + Sync + Unpin);

fields!(PeerHeaders<'a>['a] { server_from: Option<&'a str>, server_version: Option<&'a str>,
    min_cluster_version: Option<&'a str>, cluster_id: Option<&'a str>, peer_urls: Option<&'a str>,
    raft_to: Option<&'a str>, content_type: Option<&'a str>, snapshot: Option<&'a str>,
    snapshot_offset: Option<&'a str> });
implements!(impl['a] for PeerHeaders<'a>: Copy + Debug + Default + Eq + Send + Sync + Unpin);

fields!(RequestHead<'a>['a] { method: &'a str, path: &'a str, version_minor: u8, headers: PeerHeaders<'a>,
    framing: Framing, keep_alive: bool, echoes: bool });
implements!(impl['a] for RequestHead<'a>: Copy + Debug + Eq + Send + Sync + Unpin);
function!(fn RequestHead::parse['a](head: WholeHead<'a>) -> Result<RequestHead<'a>, HeadError>);
function!(fn RequestHead::parse_with_options['a](head: WholeHead<'a>)
    -> Result<(RequestHead<'a>, RequestOptions), HeadError>);

fields!(RequestOptions { expects_continue: bool, link: bool });
implements!(impl for RequestOptions: Copy + Debug + Default + Eq + Send + Sync + Unpin);

fields!(ResponseHead<'a>['a] { status: u16, version_minor: u8, headers: PeerHeaders<'a>, framing: Framing,
    keep_alive: bool, echoes: bool });
implements!(impl['a] for ResponseHead<'a>: Copy + Debug + Eq + Send + Sync + Unpin);
function!(fn ResponseHead::is_interim(head: WholeHead<'_>) -> bool);
function!(fn ResponseHead::has_begun(bytes: &[u8]) -> bool);
function!(fn ResponseHead::parse['a](head: WholeHead<'a>) -> Result<ResponseHead<'a>, HeadError>);
function!(fn ResponseHead::parse_link_answer['a](head: WholeHead<'a>)
    -> Result<(ResponseHead<'a>, LinkAnswer), HeadError>);

implements!(impl['a] for WholeHead<'a>: Copy + Debug + Send + Sync + Unpin);
function!(const fn WholeHead::bytes['a](this: WholeHead<'a>) -> &'a [u8]);
function!(fn WholeHead::query['a](this: WholeHead<'a>) -> &'a str);
function!(fn WholeHead::fields['a](this: WholeHead<'a>) -> Vec<(String, String)>);
function!(const fn WholeHead::len['a](this: WholeHead<'a>) -> usize);

const _: &str = ACCEPT_ENCODING;
const _: &str = ALLOW;
const _: &str = CONNECTION;
const _: &str = CONTENT_ENCODING;
const _: &str = CONTENT_LENGTH;
const _: &str = CONTENT_TYPE;
const _: &str = DATE;
const _: &str = EXPECT;
const _: &str = HOST;
const _: &str = TRAILER;
const _: &str = TRANSFER_ENCODING;
const _: &str = USER_AGENT;
const _: &str = X_CONTENT_TYPE_OPTIONS;
const _: &str = X_ETCD_CLUSTER_ID;
const _: &str = X_MIN_CLUSTER_VERSION;
const _: &str = X_PEER_URLS;
const _: &str = X_RAFTRING_SNAPSHOT;
const _: &str = X_RAFTRING_SNAPSHOT_OFFSET;
const _: &str = X_RAFT_TO;
const _: &str = X_SERVER_FROM;
const _: &str = X_SERVER_VERSION;
function!(fn write_chunk_header(header: &mut [u8; 10], len: u32));
const _: usize = PEER_URLS_MAX;
const _: usize = PEER_URL_BYTES_MAX;

implements!(impl for PeerUrl: Clone + Debug + Display + Eq + Hash + Send + Sync + Unpin);
function!(fn PeerUrl::parse(text: &str) -> Result<PeerUrl, PeerUrlError>);
function!(const fn PeerUrl::as_str(this: &PeerUrl) -> &str);
function!(const fn PeerUrl::scheme(this: &PeerUrl) -> Scheme);
function!(const fn PeerUrl::host(this: &PeerUrl) -> &str);
function!(const fn PeerUrl::port(this: &PeerUrl) -> Option<u16>);
function!(fn PeerUrl::authority(this: &PeerUrl) -> &str);
function!(const fn PeerUrl::dialable(this: &PeerUrl) -> Result<(), NotDialable>);

implements!(impl for PeerUrls: Clone + Debug + Display + Eq + Hash + Send + Sync + Unpin);
function!(fn PeerUrls::parse[S: AsRef<str>](texts: impl IntoIterator<Item = S>)
    -> Result<PeerUrls, PeerUrlError>);
function!(fn PeerUrls::parse_header(value: &str) -> Result<PeerUrls, PeerUrlError>);
function!(const fn PeerUrls::as_slice(this: &PeerUrls) -> &[PeerUrl]);
function!(fn PeerUrls::texts(this: &PeerUrls) -> Vec<&str>);

variants!(Scheme { Http, Https, Unix, Unixs });
implements!(impl for Scheme: Copy + Debug + Display + Eq + Hash + Send + Sync + Unpin);
function!(const fn Scheme::is_secure(this: Scheme) -> bool);

fields!(Versions { server: Version, min_cluster: Version });
implements!(impl for Versions: Clone + Debug + Default + Eq + Send + Sync + Unpin);
function!(fn Versions::check_compatibility(this: &Versions, remote: &Versions) -> Result<(), Incompatible>);

/// Implements only the required items of each trait.
struct Required;

impl Membership for Required {
    fn is_id_removed(&self, _: MemberId) -> bool {
        unreachable!()
    }
    fn is_known_peer(&self, _: MemberId) -> bool {
        unreachable!()
    }
}

/// Other paths of these items.
#[expect(unused_imports)]
mod paths {
    use raftring::proto::http::body::{
        CHUNK_HEADER_BYTES as _, CHUNK_LEN_MAX as _, CHUNK_TRAILER as _, LAST_CHUNK as _,
        write_chunk_header as _,
    };
}
