// A machine for one server: its address, its volume and its process.

package rig

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// A Host has its own network namespace, and runs at most one server at a time.
type Host struct {
	run     *Run
	Number  int
	process *os.Process
}

// CreateHosts creates all hosts of the run, and the network between them.
func (r *Run) CreateHosts(count int, volumeBytes int64) (hosts []*Host) {
	for number := range count {
		h := &Host{run: r, Number: number}
		Must(os.Mkdir(h.Volume(), 0o700))
		Must(syscall.Mount("volume", h.Volume(), "tmpfs", 0, fmt.Sprint("size=", volumeBytes)))
		hosts = append(hosts, h)
	}
	createNetwork(hosts)
	return hosts
}

func (h *Host) String() string        { return fmt.Sprint("m", h.Number) }
func (h *Host) IP() string            { return fmt.Sprintf("10.77.%d.2", h.Number) }
func (h *Host) ClientAddress() string { return fmt.Sprintf("%s:%d", h.IP(), ClientPort) }
func (h *Host) Volume() string        { return DataDirectory + "/" + h.String() }
func (h *Host) HasProcess() bool      { return h.process != nil }

// Command runs a program in the host's network namespace.
func (h *Host) Command(arguments ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--net=/run/netns/" + h.String()}, arguments...)...)
}

// A Watcher follows a server. Its String is the server's name in the log of the run.
type Watcher interface {
	fmt.Stringer
	HandleLine(line string)
	HandleExit(state *os.ProcessState, lastLine string)
}

// Launch starts a server from Command, and copies its output to the log of the run. A panic fails the run.
func (h *Host) Launch(server *exec.Cmd, watcher Watcher) {
	r := h.run
	output, err := server.StdoutPipe()
	Must(err)
	server.Stderr = server.Stdout
	Must(server.Start())
	h.process = server.Process
	r.Logf("%v START", watcher)
	r.Spawn(func() {
		lastLine := r.followLog(bufio.NewReader(output), watcher)
		r.Unlocked(func() { _ = server.Wait() })
		r.Logf("%v EXIT %v", watcher, server.ProcessState)
		h.process = nil
		watcher.HandleExit(server.ProcessState, lastLine)
	})
}

// followLog returns when the server has closed its output.
func (r *Run) followLog(output *bufio.Reader, watcher Watcher) (lastLine string) {
	for {
		var line string
		var err error
		r.Unlocked(func() { line, err = output.ReadString('\n') })
		if err != nil {
			return lastLine
		}
		lastLine = strings.TrimSpace(line)
		r.Logf("%v %s", watcher, lastLine)
		if strings.Contains(line, "panicked") {
			r.Fail("%v: %s", watcher, lastLine)
		}
		watcher.HandleLine(lastLine)
	}
}

// Signal does nothing if no server runs.
func (h *Host) Signal(signal syscall.Signal) {
	if h.process != nil {
		// It may have exited just now.
		_ = h.process.Signal(signal)
	}
}

// AwaitExit has no limit, so it is for a server that was killed.
func (h *Host) AwaitExit() {
	for h.process != nil {
		h.run.Sleep(time.Millisecond)
	}
}

// WasKilled reports whether SIGKILL has ended the process.
func WasKilled(state *os.ProcessState) bool {
	return state.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
}
