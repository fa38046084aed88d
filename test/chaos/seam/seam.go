// Package seam lets a test process inject disk and network faults into a node, without privileges
// or changes to the node. It wraps the node's file system, peer connections and gossip transport.
// The test sends Settings over a pipe, one per line.
package seam

import (
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/node/transaction"
)

// Settings is the complete set of active faults. The zero value injects none.
type Settings struct {
	// The peer and gossip addresses (host:port) to which and from which traffic is blocked. To
	// block traffic from a to b, add b to a's outbound list, and a to b's inbound list.
	BlockOutbound []string   `json:"out,omitempty"`
	BlockInbound  []string   `json:"in,omitempty"`
	Disk          DiskFaults `json:"disk,omitzero"`
	// KillAfter is the step of a transaction after which the process kills itself.
	KillAfter transaction.ProtocolStep `json:"killAfter,omitempty"`
}

// DiskFaults describes the faults of a disk.
type DiskFaults struct {
	// FailSync fails every fsync with EIO.
	FailSync bool `json:"failSync,omitempty"`
	// SyncDelay is the minimum duration of an fsync.
	SyncDelay time.Duration `json:"slowSync,omitempty"`
	// If Full is set, the disk has FreeBytes left when the settings are applied. Writes beyond that
	// fail with ENOSPC.
	Full      bool  `json:"full,omitempty"`
	FreeBytes int64 `json:"room,omitempty"`
}

// Injector injects the faults of one node. It is safe for concurrent use.
type Injector struct {
	mu        sync.Mutex
	settings  Settings
	freeBytes int64
	changed   chan struct{} // closed and replaced on every change
}

// New returns an injector without active faults.
func New() *Injector { return &Injector{changed: make(chan struct{})} }

// Set replaces the active faults. It takes effect immediately, including for blocked operations.
func (s *Injector) Set(to Settings) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if to.Disk != s.settings.Disk {
		s.freeBytes = to.Disk.FreeBytes
	}
	s.settings = to
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *Injector) diskFaults() (now DiskFaults, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.settings.Disk, s.changed
}

// direction is one direction of the traffic between a node and an address.
type direction struct {
	addr     string
	outbound bool
}

func (s *Injector) isBlocked(w direction) (cut bool, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.outbound {
		return slices.Contains(s.settings.BlockOutbound, w.addr), s.changed
	}
	return slices.Contains(s.settings.BlockInbound, w.addr), s.changed
}
