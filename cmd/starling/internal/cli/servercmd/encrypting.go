package servercmd

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/node/config"
)

// encryptionReporter keeps supervisors from killing a node that encrypts its existing files, which can take hours
// and precedes the opening of its ports.
type encryptionReporter struct {
	config  config.Config
	log     *slog.Logger
	systemd *systemdNotifier

	status     atomic.Pointer[string]
	stopProbes context.CancelFunc // nil unless the probes are being served
	serving    sync.WaitGroup
}

// report implements node.Options.OnEncrypting.
func (r *encryptionReporter) report(status string) {
	if status == "" {
		if r.stopProbes != nil {
			r.stopProbes()
			r.stopProbes = nil
			r.serving.Wait() // the node needs the port
		}
		return
	}
	r.status.Store(&status)
	if r.stopProbes != nil {
		select {
		case <-r.systemd.tick:
			r.systemd.notify("READY=1\nSTATUS=" + status)
		default:
		}
		return
	}
	r.systemd.notify("READY=1\nSTATUS=" + status)
	ctx, cancel := context.WithCancel(context.Background())
	r.stopProbes = cancel
	r.serving.Go(func() {
		if err := serveProbes(ctx, r.config, func() string { return *r.status.Load() }); ctx.Err() == nil {
			r.log.Warn("failed to answer health checks", "error", err)
		}
	})
}
