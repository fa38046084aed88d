package manynodes

import (
	"context"

	"github.com/starling-db/starling/client"
)

// StageChanges returns the given changes without staging them.
func (c *Cluster) StageChanges(
	_ context.Context, s client.Staging, _ ...client.CallOption,
) ([]client.RingChange, error) {
	return s.Changes, nil
}

// ApplyChanges is a no-op that returns the current epoch.
func (c *Cluster) ApplyChanges(context.Context, string, ...client.CallOption) (epoch uint64, task string, err error) {
	return c.epoch.Number, "", nil
}

// AbortMove is a no-op that returns the current epoch.
func (c *Cluster) AbortMove(context.Context, ...client.CallOption) (epoch uint64, err error) {
	return c.epoch.Number, nil
}

// StartRepair returns a task that never finishes.
func (c *Cluster) StartRepair(context.Context, client.RepairScope, ...client.CallOption) (*client.Task, error) {
	return c.newTask("repair-1"), nil
}

// CancelTask returns the task without canceling it.
func (c *Cluster) CancelTask(_ context.Context, id string, _ ...client.CallOption) (*client.Task, error) {
	return c.newTask(id), nil
}
