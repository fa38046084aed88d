package memcluster

import "testing"

// Restart stops Nodes[i] if it is running, and replaces it with a new process on the same disk. It does
// not wait for the node.
func (c *Cluster) Restart(t testing.TB, i int) {
	t.Helper()
	old := c.Nodes[i]
	old.Stop()
	if err := c.start(old.options); err != nil {
		t.Fatal(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	last := len(c.Nodes) - 1
	c.Nodes[i] = c.Nodes[last]
	c.Nodes = c.Nodes[:last]
}
