package testcluster

import (
	"bytes"
	"context"
	"errors"
	"runtime/pprof"
	"strings"
	"time"
)

// labelKey is the pprof label key that identifies a cluster's goroutines. A goroutine inherits the
// labels of the goroutine that starts it.
const labelKey = "starling-testcluster"

// withLabel runs f with the cluster's pprof label, which all goroutines started by f inherit.
func (c *Cluster) withLabel(f func()) {
	pprof.Do(context.Background(), pprof.Labels(labelKey, c.pprofLabel), func(context.Context) { f() })
}

// findLeaks waits briefly for the cluster's goroutines to exit, and returns the stacks of any that
// remain as an error.
func (c *Cluster) findLeaks() error {
	var stacks string
	for range 20 {
		if stacks = c.labeledStacks(); stacks == "" {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return errors.New(stacks)
}

func (c *Cluster) labeledStacks() string {
	var all bytes.Buffer
	// Only debug level 1 prints labels. Writing to a buffer cannot fail.
	_ = pprof.Lookup("goroutine").WriteTo(&all, 1)
	var own strings.Builder
	for stack := range strings.SplitSeq(all.String(), "\n\n") {
		if strings.Contains(stack, `"`+labelKey+`":"`+c.pprofLabel+`"`) {
			own.WriteString(stack + "\n\n")
		}
	}
	return own.String()
}
