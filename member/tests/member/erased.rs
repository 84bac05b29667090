//! One type for many state machines.
//!
//! A member is generic over its state machine, so the compiler builds it again for each type with which a test starts one. That takes
//! seconds. Tests with a special state machine therefore start their members with [`Erased`].

use std::any::Any;
use std::hash::Hasher;
use std::io::{self, BufRead, Write};

use raftring_member::{Entry, FrozenView, Sharded, StateMachine};

/// Any state machine with answers of the type `A`. It applies one write at a time, and has no `copy`.
pub(crate) struct Erased<A = ()> {
    state: Box<dyn State<A>>,
    /// Only [`Erased::shard`] sets these.
    sharded: Option<ShardedMethods>,
}

/// Any state machine of a shard.
pub(crate) type ErasedShard = Erased<Vec<u8>>;

type IsOwn<'a> = &'a dyn Fn(&[u8]) -> bool;

#[derive(Clone, Copy)]
struct ShardedMethods {
    query: fn(&ErasedShard, &[u8]) -> Vec<u8>,
    retain: fn(&mut ErasedShard, IsOwn<'_>) -> io::Result<()>,
    restore_own: fn(ErasedShard, &mut dyn BufRead, IsOwn<'_>) -> io::Result<ErasedShard>,
}

impl<A: 'static> Erased<A> {
    pub(crate) fn new(state: impl StateMachine<Answer = A>) -> Self {
        Self { state: Box::new(state), sharded: None }
    }

    #[track_caller]
    pub(crate) fn get<S: StateMachine>(&self) -> &S {
        let state: &dyn Any = &*self.state;
        state.downcast_ref().expect("the state has this type")
    }
}

impl ErasedShard {
    pub(crate) fn shard<S: Sharded>(state: S) -> Self {
        let methods = ShardedMethods {
            query: |erased, query| erased.get::<S>().query(query),
            retain: |erased, is_own| {
                let state: &mut dyn Any = &mut *erased.state;
                state.downcast_mut::<S>().expect("the state has this type").retain(is_own)
            },
            restore_own: |erased, from, is_own| {
                let state: Box<dyn Any> = erased.state;
                let state = state.downcast::<S>().expect("the state has this type");
                state.restore_own(from, is_own).map(Self::shard)
            },
        };
        Self { state: Box::new(state), sharded: Some(methods) }
    }

    const fn methods(&self) -> ShardedMethods {
        self.sharded.expect("the state is of a shard")
    }
}

impl<A: Send + 'static> StateMachine for Erased<A> {
    type Answer = A;

    fn apply(&mut self, write: Entry<'_>) -> A {
        self.state.apply(write)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.state.save(to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        Ok(Self { state: self.state.restore(from)?, sharded: self.sharded })
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        self.state.frozen_view()
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.state.sync_applied()
    }

    fn applied(&self) -> u64 {
        self.state.applied()
    }

    fn digest(&self) -> Option<u64> {
        self.state.digest()
    }

    fn digest_hasher(&self) -> Option<Box<dyn Hasher + Send>> {
        self.state.digest_hasher()
    }
}

impl Sharded for ErasedShard {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        (self.methods().query)(self, query)
    }

    fn retain(&mut self, is_own: IsOwn<'_>) -> io::Result<()> {
        (self.methods().retain)(self, is_own)
    }

    fn restore_own(self, from: &mut dyn BufRead, is_own: IsOwn<'_>) -> io::Result<Self> {
        (self.methods().restore_own)(self, from, is_own)
    }
}

/// [`StateMachine`] as a trait object.
trait State<A>: Any + Send {
    fn apply(&mut self, write: Entry<'_>) -> A;
    fn save(&self, to: &mut dyn Write) -> io::Result<()>;
    fn restore(self: Box<Self>, from: &mut dyn BufRead) -> io::Result<Box<dyn State<A>>>;
    fn frozen_view(&self) -> Option<FrozenView>;
    fn sync_applied(&mut self) -> io::Result<bool>;
    fn applied(&self) -> u64;
    fn digest(&self) -> Option<u64>;
    fn digest_hasher(&self) -> Option<Box<dyn Hasher + Send>>;
}

impl<S: StateMachine> State<S::Answer> for S {
    fn apply(&mut self, write: Entry<'_>) -> S::Answer {
        StateMachine::apply(self, write)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        StateMachine::save(self, to)
    }

    fn restore(self: Box<Self>, from: &mut dyn BufRead) -> io::Result<Box<dyn State<S::Answer>>> {
        Ok(Box::new(StateMachine::restore(*self, from)?))
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        StateMachine::frozen_view(self)
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        StateMachine::sync_applied(self)
    }

    fn applied(&self) -> u64 {
        StateMachine::applied(self)
    }

    fn digest(&self) -> Option<u64> {
        StateMachine::digest(self)
    }

    fn digest_hasher(&self) -> Option<Box<dyn Hasher + Send>> {
        StateMachine::digest_hasher(self)
    }
}
