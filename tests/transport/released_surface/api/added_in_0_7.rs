//! What 0.7.0 (576d24ff) has added.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::mpsc::TrySendError;
use std::time::{Duration, Instant};

use raftring::metrics::MemberMetrics;
use raftring::{
    Bytes, Compression, Config, Engine, Event, Input, InputSender, Inputs, Level, MemberId, Peers, Priority,
    Responder, SendError, StartError, StopHandle, Transport,
};

variants!(Compression { Off, All, To { 0: Arc<dyn Fn(MemberId) -> bool + Send + Sync> } } ..);
implements!(impl for Compression: Clone + Debug + Default + Send + Sync + Unpin);

fields!(Config { compression: Compression }..);

// These methods have defaults, because the implementation for 0.6.0 lacks them.
function!(fn Engine::report_connected(this: &dyn Engine, peer: MemberId, priority: Priority));
function!(fn Engine::report_unknown(this: &dyn Engine, member: MemberId, urls: &[String]));

variants!(Event { SendBufferLimits { peer: MemberId, round_trip: Duration } } ..);

variants!(Input<T>[T] { Message { from: MemberId, priority: Priority, bytes: Bytes },
    Request { from: MemberId, body: Bytes, responder: Responder }, Connected { peer: MemberId, priority: Priority },
    Loss { peer: MemberId, priority: Priority }, Room { peer: MemberId, priority: Priority },
    Unknown { member: MemberId, urls: Vec<String> }, Local { 0: T }, Stopped } ..);
implements!(impl[T: Debug + Send] for Input<T>: Debug + Send);

implements!(impl[T: Send] for InputSender<T>: Clone + Debug + Send + Sync);
function!(fn InputSender::try_send[T](this: &InputSender<T>, input: T) -> Result<(), TrySendError<T>>);

const _: fn(Inputs) -> Inputs<()> = |inputs| inputs;
implements!(impl[T: Send] for Inputs<T>: Debug + Send);
function!(fn Inputs::start[T: Send + 'static](config: Config) -> Result<(Peers, Inputs<T>), StartError>);
function!(fn Inputs::sender[T](this: &Inputs<T>) -> InputSender<T>);
function!(fn Inputs::receive[T](this: &mut Inputs<T>, deadline: impl Into<Option<Instant>>) -> Option<Input<T>>);
function!(fn Inputs::try_receive[T](this: &mut Inputs<T>) -> Option<Input<T>>);

function!(fn MemberMetrics::report_last_backup(this: &MemberMetrics, seconds: u64));

implements!(impl for Peers: Clone + Debug + Send + Sync + Unpin);
function!(const fn Peers::transport(this: &Peers) -> &Transport);
function!(fn Peers::try_send(this: &Peers, to: impl Into<MemberId>, priority: Priority, bytes: impl Into<Bytes>)
    -> Result<(), SendError>);
function!(async fn Peers::send(this: &Peers, to: impl Into<MemberId>, priority: Priority, bytes: impl Into<Bytes>)
    -> Result<(), SendError>);
function!(fn Peers::flush(this: &Peers));

/// A task on a runtime with several threads can await it.
fn sending_is_send(peers: &Peers, bytes: Bytes) -> impl Send {
    peers.send(2, Priority::Bulk, bytes)
}

function!(fn StopHandle::is_delivered(this: &StopHandle) -> bool);

#[cfg(feature = "tokio")]
mod on_tokio {
    use std::fmt::Debug;

    use raftring::{Config, Input, InputSender, Peers, StartError, TokioInputs};

    const _: fn(TokioInputs) -> TokioInputs<()> = |inputs| inputs;
    implements!(impl[T: Send] for TokioInputs<T>: Debug + Send);
    function!(async fn TokioInputs::start[T: Send + 'static](config: Config) -> Result<(Peers, TokioInputs<T>), StartError>);
    function!(fn TokioInputs::sender[T](this: &TokioInputs<T>) -> InputSender<T>);
    function!(async fn TokioInputs::receive[T](this: &mut TokioInputs<T>) -> Input<T>);
    function!(fn TokioInputs::try_receive[T](this: &mut TokioInputs<T>) -> Option<Input<T>>);

    /// A task on a runtime with several threads can await both.
    fn the_futures_are_send<T: Send + 'static>(config: Config, inputs: &mut TokioInputs<T>) -> impl Send {
        (TokioInputs::<T>::start(config), inputs.receive())
    }
}

#[test]
fn compression_is_off_by_default() {
    assert!(matches!(Config::new(1, 1).compression, Compression::Off));
    assert!(matches!(Compression::default(), Compression::Off));
}

#[test]
fn a_send_buffer_that_limits_a_link_is_a_warning_that_names_the_setting() {
    let event = Event::SendBufferLimits { peer: MemberId(2), round_trip: Duration::from_millis(100) };
    assert_eq!((event.level(), event.peer()), (Level::Warn, Some(MemberId(2))));
    assert!(event.to_string().contains("net.ipv4.tcp_wmem"), "{event}");
}
