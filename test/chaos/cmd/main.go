//go:build unix

// Command cmd implements scripts/chaos. It injects faults into a cluster of real processes under
// load and checks the database's guarantees.
package main

import (
	"os"

	"github.com/starling-db/starling/test/chaos"
)

func main() { os.Exit(chaos.Main()) }
