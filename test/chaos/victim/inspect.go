//go:build unix

package main

import (
	"context"
	"encoding/json"
	"os"

	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/transactions"
)

// writeInspection writes the node's locks and unfinished transaction records to a file.
func writeInspection(ctx context.Context, n *node.Node, path string) error {
	in, err := transactions.Inspect(ctx, n.Store())
	if err != nil {
		return err
	}
	encoded, err := json.Marshal(in)
	if err != nil {
		return err
	}
	return os.WriteFile(path, encoded, 0o600)
}
