// Command starling is the single Starling binary. It contains the server, a local development
// cluster, and the client and operator commands. Package internal/cli implements them.
package main

import (
	"os"
	_ "time/tzdata" // the container image has no time zone database

	_ "golang.org/x/crypto/x509roots/fallback" // nor does it have CA certificates

	"github.com/starling-db/starling/cmd/starling/internal/cli"
)

func main() {
	os.Exit(cli.Main(os.Args[1:]))
}
