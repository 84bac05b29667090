//! The connection from which a stream is read.

/// `S` is the handle of a socket, `L` a link that waits to be read.
#[derive(Debug)]
pub(crate) struct Inbound<S, L> {
    state: State<S, L>,
    retry: Retry<S>,
}

/// A dial that offers a link while a stream is read. It may outlast the stream.
#[derive(Debug)]
enum Retry<S> {
    None,
    Connecting,
    Dialling(S),
}

#[derive(Debug)]
enum State<S, L> {
    Down,
    Dialling(S),
    Up {
        socket: S,
        is_link: bool,
    },
    /// The peer or a retry has dialled a link. It is read as soon as the reader has released the last connection.
    Arrived(L),
}

impl<S, L> Default for Inbound<S, L> {
    fn default() -> Self {
        Self { state: State::Down, retry: Retry::None }
    }
}

impl<S, L> Inbound<S, L> {
    /// The socket that is dialled or read.
    pub(crate) const fn socket(&self) -> Option<&S> {
        match &self.state {
            State::Dialling(socket) | State::Up { socket, .. } => Some(socket),
            State::Down | State::Arrived(_) => None,
        }
    }

    /// The socket of the dial or of the retry that is under way.
    #[cfg(feature = "io")]
    pub(crate) const fn dial_socket(&self) -> Option<&S> {
        match &self.state {
            State::Dialling(socket) => Some(socket),
            _ => self.retry_socket(),
        }
    }

    pub(crate) const fn is_down(&self) -> bool {
        matches!(self.state, State::Down)
    }

    pub(crate) const fn is_link(&self) -> bool {
        matches!(self.state, State::Up { is_link: true, .. })
    }

    pub(crate) const fn is_stream(&self) -> bool {
        matches!(self.state, State::Up { is_link: false, .. })
    }

    pub(crate) const fn has_arrived(&self) -> bool {
        matches!(self.state, State::Arrived(_))
    }

    /// No other dial may begin meanwhile.
    pub(crate) const fn is_retrying(&self) -> bool {
        !matches!(self.retry, Retry::None)
    }

    /// The socket of the retry, which a link from the peer makes useless.
    pub(crate) const fn retry_socket(&self) -> Option<&S> {
        match &self.retry {
            Retry::Dialling(socket) => Some(socket),
            Retry::None | Retry::Connecting => None,
        }
    }

    pub(crate) fn begin_retry(&mut self) {
        debug_assert!(self.is_stream() && !self.is_retrying(), "one retry at a time, beside a stream");
        self.retry = Retry::Connecting;
    }

    pub(crate) fn end_retry(&mut self) {
        self.retry = Retry::None;
    }

    /// A dial or a retry has connected.
    ///
    /// # Errors
    /// Returns the socket, to be shut down, if a link has arrived meanwhile.
    pub(crate) fn begin_dial(&mut self, socket: S) -> Result<(), S> {
        if self.has_arrived() || self.is_link() {
            return Err(socket);
        }
        if self.is_retrying() {
            self.retry = Retry::Dialling(socket);
            return Ok(());
        }
        debug_assert!(self.is_down(), "a stream dials only while it has no connection");
        self.state = State::Dialling(socket);
        Ok(())
    }

    /// The peer or a retry has dialled a link, which replaces any other connection. Returns the socket to shut down.
    #[must_use]
    pub(crate) fn handle_link(&mut self, link: L) -> Option<S> {
        match std::mem::replace(&mut self.state, State::Arrived(link)) {
            State::Dialling(socket) | State::Up { socket, .. } => Some(socket),
            State::Down | State::Arrived(_) => None,
        }
    }

    pub(crate) fn take_arrived(&mut self) -> Option<L> {
        match std::mem::replace(&mut self.state, State::Down) {
            State::Arrived(link) => Some(link),
            other => {
                self.state = other;
                None
            }
        }
    }

    /// The connection is read from now on.
    pub(crate) fn begin(&mut self, socket: S, is_link: bool) {
        debug_assert!(!self.has_arrived(), "a link that has arrived is read first");
        debug_assert!(!matches!(self.state, State::Up { .. }), "one connection is read at a time");
        self.state = State::Up { socket, is_link };
    }

    /// The dial has failed, or the connection is not read any more. A link that has arrived stays.
    pub(crate) fn end(&mut self) {
        if !self.has_arrived() {
            self.state = State::Down;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_of_the_peer_replaces_dials_and_connections() {
        let mut inbound = Inbound::default();
        assert_eq!(inbound.begin_dial(1), Ok(()));
        assert_eq!(inbound.handle_link("first"), Some(1));
        assert_eq!(inbound.begin_dial(2), Err(2));
        inbound.end();
        assert_eq!(inbound.take_arrived(), Some("first"), "it outlasts the dial");
        inbound.begin(3, true);
        assert_eq!(inbound.take_arrived(), None);
        assert!(inbound.is_link());
        assert_eq!(inbound.handle_link("second"), Some(3));
    }
}
