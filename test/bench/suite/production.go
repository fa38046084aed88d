//go:build unix

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/probe"
)

// productionMemoryMiB is the memory limit of a node in the Helm chart.
const productionMemoryMiB = 1024

// fullBackupTimeout limits the wait for the first full backup, which needs a watermark round.
const fullBackupTimeout = 2 * time.Minute

// limitMemoryScript shows a memory limit of $0 bytes to the command in its arguments, in the files of
// cgroup v2 and v1. It must run in a mount namespace of its own. Unlike a real cgroup, this needs no
// privileges, but the kernel does not enforce the limit: checkResidentMemory does.
const limitMemoryScript = `mount -t tmpfs none /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory &&
echo "$0" >/sys/fs/cgroup/memory.max && echo "$0" >/sys/fs/cgroup/memory/memory.limit_in_bytes && exec "$@"`

// productionCluster sets up a cluster for --production. It runs only the cluster's own binary, so that
// it also works with a release.
type productionCluster struct{ *spawn.Cluster }

func (c productionCluster) adminCerts() string { return filepath.Join(c.Dir, "certs") }

// userCerts returns the certificate directory of the user who generates the load.
func (c productionCluster) userCerts() string { return filepath.Join(c.Dir, "user-certs") }

// configure creates the certificates and the backup archive, and changes the commands of the nodes,
// which must not have started.
func (c productionCluster) configure(ctx context.Context) error {
	archive, key := filepath.Join(c.Dir, "archive"), filepath.Join(c.Dir, "archive.key")
	for _, n := range c.Servers {
		n.Args = slices.Concat(
			[]string{"--map-root-user", "--mount", "sh", "-c", limitMemoryScript, fmt.Sprint(productionMemoryMiB << 20)},
			[]string{n.Binary}, n.Args,
			[]string{"--certs", c.adminCerts(), "--archive", archive, "--archive-key", key})
		n.Binary = "unshare"
	}
	return c.run(ctx, nil,
		[]string{"cert", "init", "--cluster", c.Name, "--dir", c.adminCerts()},
		[]string{"cert", "client", "bench", "--dir", c.adminCerts(), "--out", c.userCerts()},
		[]string{"backup", "init", archive, "--key", key})
}

// activate waits for the started nodes, grants the user's permissions and enables backups. It also
// waits for the first full backup, which would otherwise fall into one of the measurements.
func (c productionCluster) activate(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout+fullBackupTimeout)
	defer cancel()
	err := c.runAsAdmin(ctx,
		[]string{"health", "--wait", readyTimeout.String()},
		[]string{"user", "grant", "bench", "read", "write", "manage", "--bucket", "*"},
		[]string{"user", "grant", "bench", "view"},
		[]string{"backup", "enable"},
		[]string{"backup", "now"})
	if err != nil {
		return fmt.Errorf("%w\nthe log of %s ends:\n%s", err, c.Servers[0].Name, c.Servers[0].Tail(15))
	}
	return nil
}

func (c productionCluster) runAsAdmin(ctx context.Context, commands ...[]string) error {
	addrs := strings.Join(probe.ClientAddrs(c.Servers), ",")
	return c.run(ctx, []string{"--addr", addrs, "--cert-dir", c.adminCerts()}, commands...)
}

// run runs starling commands in order, each with the given additional flags.
func (c productionCluster) run(ctx context.Context, flags []string, commands ...[]string) error {
	for _, args := range commands {
		if err := runAndDecodeJSON(ctx, nil, c.Binary, slices.Concat(args, flags)...); err != nil {
			return fmt.Errorf("starling %s: %w", strings.Join(args, " "), err)
		}
	}
	return nil
}

// checkResidentMemory returns an error if a node exceeded its memory limit at the end of a run.
func checkResidentMemory(r report) error {
	if used := residentMiB(r); used > productionMemoryMiB {
		return fmt.Errorf("a node uses %.0f MiB of memory, want at most %d MiB", used, productionMemoryMiB)
	}
	return nil
}
