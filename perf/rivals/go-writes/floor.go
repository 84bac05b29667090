package main

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

// slowSync is what the library of --slow-sync adds to each sync.
const slowSync = time.Millisecond

// floor is the least that a durable write takes: one sync, and one round trip to another member.
type floor struct{ sync, roundTrip time.Duration }

func (f floor) milliseconds() float64 {
	return (f.sync + f.roundTrip).Seconds() * 1000
}

func measureFloor(p *plan) (f floor, err error) {
	value := make([]byte, p.valueSize+1)
	if f.sync, err = measureSync(p, value); err != nil {
		return f, err
	}
	f.roundTrip, err = measureRoundTrip(value)
	return f, err
}

// measureSync appends to a file whose space is allocated, as logs do.
func measureSync(p *plan, value []byte) (time.Duration, error) {
	file, err := os.Create(filepath.Join(p.dir, "go-writes.probe"))
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	// A file system that cannot do it is measured without.
	_ = syscall.Fallocate(int(file.Fd()), 0, 0, 1<<20)
	took, err := median(func() error {
		if _, err := file.Write(value); err != nil {
			return err
		}
		return syscall.Fdatasync(int(file.Fd()))
	})
	if p.slowSync != "" {
		took += slowSync
	}
	return took, err
}

func measureRoundTrip(value []byte) (time.Duration, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer listener.Close()
	go func() {
		if far, err := listener.Accept(); err == nil {
			defer far.Close()
			_, _ = io.Copy(struct{ io.Writer }{far}, struct{ io.Reader }{far})
		}
	}()
	near, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		return 0, err
	}
	defer near.Close()
	// Larger ones could fill the buffers of both directions.
	value = value[:min(len(value), 16<<10)]
	return median(func() error {
		if _, err := near.Write(value); err != nil {
			return err
		}
		_, err := io.ReadFull(near, value)
		return err
	})
}

func median(step func() error) (time.Duration, error) {
	took := make([]time.Duration, 200)
	for at := range took {
		began := time.Now()
		if err := step(); err != nil {
			return 0, err
		}
		took[at] = time.Since(began)
	}
	slices.Sort(took)
	return took[len(took)/2], nil
}
