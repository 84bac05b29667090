// Requests to a server, by HTTP.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"judge/rig"
)

const (
	// It exceeds the time after which a server gives up, so a slow member can respond.
	callLimit = 6 * time.Second
	// More than the calls that one member has at a time.
	idleConnectionsMax = 16
)

// The statuses of calls without a response.
const (
	// The server has not got the request.
	noConnection = -1
	noResponse   = 0
)

type response struct {
	status int
	// The body, or the error.
	text string
}

func (r response) String() string { return strings.TrimSpace(fmt.Sprint(r.status, " ", r.text)) }

// newClient uses no proxy. Go repeats a PUT only if it has sent none of it, so no write is applied twice.
func newClient() *http.Client {
	return &http.Client{Timeout: callLimit, Transport: &http.Transport{MaxIdleConnsPerHost: idleConnectionsMax}}
}

func (m *member) call(method, path, body string) (r response) {
	if !m.runs {
		return response{noConnection, "no process"}
	}
	request, err := http.NewRequest(method, "http://"+m.host.ClientAddress()+path, strings.NewReader(body))
	rig.Must(err)
	m.cluster.Unlocked(func() { r, err = exchange(m.client, request) })
	if failure, isNetwork := errors.AsType[*net.OpError](err); isNetwork && failure.Op == "dial" {
		return response{noConnection, err.Error()}
	} else if err != nil {
		return response{noResponse, err.Error()}
	}
	return r
}

func exchange(client *http.Client, request *http.Request) (response, error) {
	r, err := client.Do(request)
	if err != nil {
		return response{}, err
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	return response{r.StatusCode, string(body)}, err
}

// expectUnavailable takes a response that is no success, and fails the run unless a fault can explain it.
func (m *member) expectUnavailable(r response) {
	if r.status != noConnection && r.status != noResponse && r.status != http.StatusServiceUnavailable {
		m.cluster.Fail("%v has responded with %v", m, r)
	}
}

// A status is the cluster as one member sees it.
type status struct {
	// It is 0 if the member knows no leader.
	leader           id
	term, applied    int
	voters, learners []id
}

// status also fails the run if another member has named another leader of the same term.
func (m *member) status() (s status, responds bool) {
	c, r := m.cluster, m.call(http.MethodGet, "/status", "")
	if r.status != http.StatusOK {
		m.expectUnavailable(r)
		return s, false
	}
	s, err := parseStatus(r.text)
	if err != nil {
		c.Fail("%v has the status %q: %v", m, r.text, err)
		return s, false
	}
	m.isJoining = false
	if other, isKnown := c.leaders[s.term]; s.leader != 0 && !isKnown {
		c.leaders[s.term] = s.leader
	} else if s.leader != 0 && s.leader != other {
		c.Fail("term %d has the leaders m%d and m%d", s.term, other, s.leader)
	}
	return s, true
}

// parseStatus takes lines such as "term 3" and "voters [1, 2]".
func parseStatus(text string) (s status, err error) {
	values := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		values[name] = value
	}
	parse := func(name string, into any) error { return json.Unmarshal([]byte(values[name]), into) }
	err = errors.Join(
		parse("leader", &s.leader),
		parse("term", &s.term),
		parse("applied", &s.applied),
		parse("voters", &s.voters),
		parse("learners", &s.learners))
	slices.Sort(s.voters)
	return s, err
}
