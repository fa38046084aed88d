// Package diagnostics describes a node's settings and resources for /debug/node.
package diagnostics

import (
	"runtime"

	"github.com/starling-db/starling/internal/base/sysmem"
	"github.com/starling-db/starling/node/config"
)

// Report is a node's self-description for troubleshooting. It contains no keys or secrets.
type Report struct {
	Name       string            `json:"name"`
	Version    string            `json:"version"`
	Go         string            `json:"go"` // Go runtime version
	Settings   map[string]string `json:"settings"`
	Goroutines int               `json:"goroutines"`
	HeapBytes  uint64            `json:"heap_bytes"`
	Machine    Machine           `json:"machine"`
}

// Machine describes the resources of the process. Unknown memory sizes are omitted.
type Machine struct {
	System     string `json:"system"` // GOOS/GOARCH
	Processors int    `json:"processors"`
	// Threads is GOMAXPROCS.
	Threads   int `json:"threads"`
	OpenFiles int `json:"open_files_limit"`
	// Memory is the machine's total memory, and MemoryLimit is the process's cgroup limit.
	Memory      uint64 `json:"memory_bytes,omitempty"`
	MemoryLimit uint64 `json:"memory_limit_bytes,omitempty"`
}

// Collect returns the report of a node that may use fileLimit file descriptors.
func Collect(cfg config.Config, version string, fileLimit int) Report {
	var heap runtime.MemStats
	runtime.ReadMemStats(&heap)
	memory := sysmem.Read()
	return Report{
		Name: cfg.Name, Version: version, Go: runtime.Version(), Settings: config.WithoutSecrets(cfg),
		Goroutines: runtime.NumGoroutine(), HeapBytes: heap.HeapAlloc,
		Machine: Machine{
			System: runtime.GOOS + "/" + runtime.GOARCH, Processors: runtime.NumCPU(),
			Threads: runtime.GOMAXPROCS(0), OpenFiles: fileLimit,
			Memory: memory.Machine.Bytes, MemoryLimit: memory.Cgroup.Bytes,
		},
	}
}
