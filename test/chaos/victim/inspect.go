//go:build unix

package main

import (
	"context"
	"encoding/json"
	"os"

	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/check/indexcheck"
	"github.com/starling-db/starling/test/check/transactions"
)

// writeInspection writes the node's locks, unfinished transaction records and index check to a file.
func writeInspection(ctx context.Context, n *node.Node, path string) error {
	in, err := transactions.Inspect(ctx, n.Store())
	if err != nil {
		in.Error = err.Error()
	} else if in.IndexEntries, err = indexcheck.Verify(n.Store()); err != nil {
		in.IndexError = err.Error()
	}
	encoded, err := json.Marshal(in)
	if err != nil {
		return err
	}
	return os.WriteFile(path, encoded, 0o600)
}
