// Requests to a server. ../src/calls.rs describes the protocol.

package main

import (
	"bufio"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"judge/history"
	"judge/rig"
)

// How long clients wait for a response. The limit of writes exceeds the default timeout of a member.
const (
	readLimit  = 2 * time.Second
	writeLimit = 6 * time.Second
)

// The cause of a refusal that is not the server's.
const noConnection = "no connection"

type response struct {
	outcome history.Outcome
	// The result, or the cause of a refusal.
	text string
}

func parseResponse(line string) response {
	first, text, _ := strings.Cut(strings.TrimSpace(line), " ")
	return response{history.Outcome(first), text}
}

func (r response) String() string { return strings.TrimSpace(string(r.outcome) + " " + r.text) }

func (r response) numbers() (numbers []int) {
	for _, word := range strings.Fields(r.text) {
		number, err := strconv.ParseUint(word, 10, 64)
		rig.Must(err)
		numbers = append(numbers, int(number))
	}
	return numbers
}

type connection struct {
	net.Conn
	reader *bufio.Reader
}

func (m *member) call(request string, limit time.Duration) response {
	return parseResponse(m.exchange(request, limit))
}

// send makes a call in the background.
func (m *member) send(request string) {
	m.cluster.Spawn(func() { m.call(request, readLimit) })
}

// exchange returns the server's line, or a line in its format if there is none.
func (m *member) exchange(request string, limit time.Duration) (line string) {
	conn, err := m.connect(limit)
	if err != nil {
		return "refused " + noConnection
	}
	m.cluster.Unlocked(func() {
		rig.Must(conn.SetDeadline(time.Now().Add(limit)))
		if _, err = fmt.Fprintln(conn, request); err == nil {
			line, err = conn.reader.ReadString('\n')
		}
	})
	if err != nil {
		conn.Close()
		return "unknown"
	}
	m.idle = append(m.idle, conn)
	return line
}

func (m *member) connect(limit time.Duration) (*connection, error) {
	if len(m.idle) > 0 {
		conn := m.idle[0]
		m.idle = m.idle[1:]
		return conn, nil
	}
	var conn net.Conn
	var err error
	m.cluster.Unlocked(func() { conn, err = net.DialTimeout("tcp", m.ClientAddress(), limit) })
	if err != nil {
		return nil, err
	}
	return &connection{conn, bufio.NewReader(conn)}, nil
}

func (m *member) closeIdleConnections() {
	for _, conn := range m.idle {
		conn.Close()
	}
	m.idle = nil
}

// A status is the cluster as one member sees it. It is empty if the member does not respond.
type status struct {
	term   int
	leader string
	// Sorted URLs.
	voters, replicas []string
}

func (m *member) status() status {
	r := m.call("status", readLimit)
	if r.outcome != history.OK {
		return status{}
	}
	fields := strings.Fields(r.text)
	term, err := strconv.Atoi(fields[0])
	rig.Must(err)
	slash := slices.Index(fields, "/")
	return status{term, fields[1], fields[2:slash], fields[slash+1:]}
}
