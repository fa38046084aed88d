//go:build unix

package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"syscall"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/chaos/seam"
	"github.com/starling-db/starling/test/check/transactions"
)

var _ instrumentedCluster = (*processCluster)(nil)

func (p *processCluster) KillAfter(ctx context.Context, i int, step transaction.ProtocolStep) (killed bool, err error) {
	before := p.nodes[i].numStepKills.Load()
	hasDied := func() bool { return p.nodes[i].numStepKills.Load() > before }
	if err := p.setKillAfter(i, step); err != nil {
		return false, err
	}
	for !hasDied() && ctx.Err() == nil {
		workers.Sleep(ctx, pollInterval)
	}
	err = p.setKillAfter(i, "")
	return hasDied(), err
}

func (p *processCluster) setKillAfter(i int, step transaction.ProtocolStep) error {
	v := p.nodes[i]
	v.mu.Lock()
	v.killAfter = step
	v.mu.Unlock()
	return p.sendSettings(i)
}

func (p *processCluster) Inspect(ctx context.Context, i int) (in transactions.Inspection, err error) {
	path := seam.InspectionPath(p.DataDir(i))
	if err := os.RemoveAll(path); err != nil {
		return in, err
	}
	if err := p.nodes[i].Signal(syscall.SIGUSR1); err != nil {
		return in, err
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for {
		encoded, err := os.ReadFile(path)
		if err == nil {
			err = json.Unmarshal(encoded, &in) // fails until the file is complete
		}
		if in.Error != "" {
			return in, errors.New(in.Error)
		}
		if err == nil || !workers.Sleep(ctx, pollInterval) {
			return in, err
		}
	}
}
