// Each member's volume, and the faults that fill it.

package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"judge/rig"
)

const (
	volumeBytes = 48 << 20
	// What a crowded volume has free: enough for the log, and too little for a snapshot.
	roomBytes = 4 << 20
	// The clients of a run write much less than roomBytes in this time.
	roomInterval = 100 * time.Millisecond
)

// The files on a volume: see ../src/main.rs.
func (m *member) bulkFile() string { return m.Volume() + "/bulk" }

func (m *member) dataPath(name string) string { return m.Volume() + "/data/" + name }

// deleteData leaves the faults of the volume as they are. Like an operator, it first reads the replicas that were set aside.
func (m *member) deleteData() {
	m.readSetAside()
	rig.Must(os.RemoveAll(m.Volume() + "/data"))
	rig.Must(os.RemoveAll(m.Volume() + "/database"))
}

// crowd lets the state take all of the volume but roomBytes, so that its snapshots do not fit. The state shrinks as the log
// grows, so the member must not stop.
func (m *member) crowd() rig.Heal {
	size, isCrowded := max(volumeBytes-roomBytes-m.keptBytes(), 0), true
	allocate(m.bulkFile(), size)
	m.cluster.Spawn(func() {
		for ; isCrowded; m.cluster.Sleep(roomInterval) {
			size = min(size, max(volumeBytes-roomBytes-m.keptBytes(), 0))
			rig.Must(os.Truncate(m.bulkFile(), size))
		}
	})
	return func() {
		isCrowded = false
		rig.Must(os.Truncate(m.bulkFile(), 0))
	}
}

// keptBytes is the size of the member's files, apart from those that it is still writing.
func (m *member) keptBytes() (bytes int64) {
	rig.Must(filepath.Walk(m.Volume(), func(path string, info fs.FileInfo, err error) error {
		// The member deletes files meanwhile.
		if err == nil && !info.IsDir() && path != m.bulkFile() && !strings.HasSuffix(path, ".part") {
			bytes += info.Size()
		}
		return nil
	}))
	return bytes
}

// fill takes all space that is free now, and soon after that all that becomes free. The member may stop.
func (m *member) fill() rig.Heal {
	path, size := m.Volume()+"/filler", int64(0)
	m.isFull, m.wasFull = true, true
	isFilling := true
	m.cluster.Spawn(func() {
		for ; isFilling; m.cluster.Sleep(roomInterval) {
			var volume syscall.Statfs_t
			rig.Must(syscall.Statfs(m.Volume(), &volume))
			if more := size + int64(volume.Bavail)*volume.Bsize; more > size && allocate(path, more) {
				size = more
			}
		}
	})
	return func() {
		isFilling, m.isFull = false, false
		rig.Must(os.RemoveAll(path))
	}
}

// allocate extends a file, and reports whether there was room. The member may just have taken it.
func allocate(path string, size int64) bool {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	rig.Must(err)
	defer file.Close()
	for {
		// The signals of Go's scheduler interrupt it.
		if err := syscall.Fallocate(int(file.Fd()), 0, 0, size); err != syscall.EINTR {
			return err == nil
		}
	}
}
