package devcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"reflect"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/backupcmd"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/telemetry"
)

const (
	// maxDevNodes is the maximum size of a development cluster.
	maxDevNodes = 9
	// At startup, the command waits up to discoveryTimeout until every node sees all nodes as
	// ready. It checks every pollInterval.
	discoveryTimeout = 10 * time.Second
	pollInterval     = 50 * time.Millisecond
)

type devFlags struct {
	dir            string
	archive        string // backup directory, archiveOff, or empty for the default
	corsOrigins    []string
	nodes          int
	datacenters    int
	ephemeral      bool
	verbose        bool
	randomPorts    bool
	exitWithStdin  bool
	nodesFlagGiven bool // --nodes was given
}

func devCommand(env *cmdenv.Env) *cobra.Command {
	var f devFlags
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local five-node cluster for development",
		Long: `Run a five-node development cluster in a single process, listening on loopback, until you press
Ctrl-C. The data is stored on disk and is reused by the next run with the same --dir.

The cluster serves the HTTP API. It also runs continuous backup, which starling watch and starling
restore require. The backups and their encryption key are stored under --dir, unless you name another
directory with --archive. If that directory differs from the previous run's, backups start over.
The default archive retains two days of backups. A directory that you name is never pruned.

With -o json, the command prints one line with the addresses when the cluster is ready for writes.`,
		Example: `  starling dev
  starling dev --ephemeral --nodes 3
  starling dev --archive backups
  starling dev --ephemeral --nodes 6 --datacenters 2
  starling dev --ephemeral --nodes 1 --random-ports --exit-with-stdin -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			f.nodesFlagGiven = cmd.Flags().Changed("nodes")
			if err := f.validate(cmd.Flags().Changed("dir")); err != nil {
				return err
			}
			ctx, cancel := context.WithCancel(cmd.Context())
			defer cancel()
			if f.exitWithStdin {
				// A read of stdin cannot be interrupted, so nothing waits for this goroutine.
				go func() {
					_, _ = io.Copy(io.Discard, env.In) // an error also ends the input
					cancel()
				}()
			}
			return runDev(ctx, env, f)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.dir, "dir", "starling-dev", "data directory")
	flags.StringVar(&f.archive, "archive", "",
		"directory for backups and their encryption key, or off (default: backups under --dir)")
	flags.StringSliceVar(&f.corsOrigins, "api-cors-origins", nil,
		"origins of the web pages that may call the HTTP API, such as http://localhost:3000")
	flags.IntVar(&f.nodes, "nodes", 5, "number of nodes")
	flags.IntVar(&f.datacenters, "datacenters", 1, "number of datacenters (dc1, dc2, ...) to create for a new cluster")
	flags.BoolVar(&f.ephemeral, "ephemeral", false, "use a temporary data directory and delete it on exit")
	flags.BoolVar(&f.randomPorts, "random-ports", false,
		"listen on ports that the operating system selects; requires --nodes 1")
	flags.BoolVar(&f.exitWithStdin, "exit-with-stdin", false,
		"shut down when stdin closes, as a pipe does when the parent process dies")
	flags.BoolVar(&f.verbose, "verbose", false, "log informational messages as well as warnings and errors")
	return cmd
}

func (f devFlags) validate(dirFlagGiven bool) error {
	if err := config.CheckOrigins(f.corsOrigins); err != nil {
		return cmdenv.Usagef("--api-cors-origins: %w", err)
	}
	switch {
	case f.nodes < 1 || f.nodes > maxDevNodes:
		return cmdenv.Usagef("invalid --nodes %d: must be 1 to %d", f.nodes, maxDevNodes)
	case f.datacenters < 1 || f.datacenters > f.nodes:
		return cmdenv.Usagef("invalid --datacenters %d: must be 1 to %d, the number of nodes", f.datacenters, f.nodes)
	case f.ephemeral && dirFlagGiven:
		return cmdenv.Usagef("--ephemeral cannot be combined with --dir")
	case f.randomPorts && f.nodes != 1:
		// Several nodes must know the gossip port of the first one before it starts.
		return cmdenv.Usagef("--random-ports requires --nodes 1")
	}
	return nil
}

func runDev(ctx context.Context, env *cmdenv.Env, f devFlags) (err error) {
	if f.ephemeral {
		if f.dir, err = os.MkdirTemp("", "starling-dev-"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(f.dir)) }()
	}
	indexes, err := nodeIndexesToStart(f)
	if err != nil {
		return err
	}
	ports := randomPorts
	if !f.randomPorts {
		if ports, err = findFreeDevPorts(indexes[len(indexes)-1] + 1); err != nil {
			return err
		}
	}
	// Keep running if the log is piped to a program that exits before this one.
	signal.Ignore(syscall.SIGPIPE)
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP)
	defer stop()
	archive, err := openDevArchive(ctx, env, f)
	if err != nil {
		return err
	}
	if err := createNodeDirs(f.dir, indexes); err != nil {
		return err
	}
	began := time.Now()
	d := devCluster{
		env: env, log: telemetry.NewLineWriter(env.Err, func(w io.Writer) *slog.Logger {
			return telemetry.NewLogger(w, config.Default())
		}),
	}
	defer d.log.Close()
	defer func() {
		if ctx.Err() != nil && env.IsTerminal(env.Err) {
			// Start a new line after the ^C that the terminal has echoed.
			env.Notef("\nShutting down, which takes a few seconds. Press Ctrl-C again to exit immediately.")
		}
		err = errors.Join(err, d.close())
	}()
	for _, i := range indexes {
		c := devConfig(f, ports, i)
		c.BootstrapExpect = len(indexes)
		if !f.randomPorts {
			c.Join = []string{ports.addr(indexes[0], gossipPortOffset)}
		}
		c.Archive, c.ArchiveKey = archive.Location, archive.KeyFile
		if err := d.startNode(ctx, c); err != nil {
			return err
		}
	}
	if err := d.awaitReady(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	if err := cmdenv.WriteFile(filepath.Join(f.dir, readyMarkerFile), nil, 0o600); err != nil {
		return err
	}
	if err := d.awaitDiscovery(ctx); err != nil && ctx.Err() == nil {
		if env.Output == cmdenv.JSON { // a program takes the output as a promise that writes succeed
			return fmt.Errorf("the nodes failed to discover each other: %w", err)
		}
		env.Notef("Not all nodes have discovered each other yet: %v", err)
	}
	if err := d.configureBackups(ctx, f, archive); err != nil && ctx.Err() == nil {
		if f.archive != "" {
			return err
		}
		env.Notef("Failed to enable backups, which starling watch requires: %v", err)
	}
	if f.archive == "" && archive.Location != "" {
		defer startPruning(ctx, archive, telemetry.NewLogger(d.log, config.Default()))()
	}
	switch {
	case ctx.Err() != nil: // the startup was interrupted
	case env.Output == cmdenv.JSON:
		if err := d.printAddresses(f.dir); err != nil {
			return err
		}
	default:
		d.printWelcome(f, archive, time.Since(began))
	}
	err = d.wait(ctx)
	if err == nil && !f.verbose {
		d.log.Close() // suppress warnings about peers that have already shut down
	}
	return err
}

func devConfig(f devFlags, ports devPorts, i int) config.Config {
	const mib = 1 << 20
	c := config.Default()
	c.Name = devNodeName(i)
	c.Dir = filepath.Join(f.dir, c.Name)
	c.Cluster = "dev"
	if f.datacenters > 1 {
		c.Zone = fmt.Sprintf("dc%d/zone%d", i%f.datacenters+1, i/f.datacenters+1)
	}
	c.ClientAddr, c.PeerAddr = ports.addr(i, clientPortOffset), ports.addr(i, peerPortOffset)
	c.GossipAddr, c.HTTPAddr = ports.addr(i, gossipPortOffset), ports.addr(i, httpPortOffset)
	c.APIAddr, c.APICORSOrigins = ports.addr(i, apiPortOffset), f.corsOrigins
	c.APIShutdownDelay = 0 // all nodes stop together
	// Use small caches, because all nodes share one process, typically on a laptop.
	c.CacheBytes, c.MemTableBytes, c.ItemCacheBytes = 32*mib, 16*mib, 8*mib
	c.LogLevel = slog.LevelWarn
	if f.verbose {
		c.LogLevel = slog.LevelInfo
	}
	return c
}

func devNodeName(i int) string { return fmt.Sprintf("n%d", i+1) }

// readyMarkerFile is the name of an empty file that is created in the data directory once the
// cluster has become ready. If the file exists, a later run without --nodes starts one node for
// each node directory that it finds.
const readyMarkerFile = "ready"

// nodeIndexesToStart returns the indexes of the nodes to start. For an existing cluster, these are
// the nodes in the data directory, with gaps where nodes have left. For a new cluster, they are 0
// to f.nodes-1. It returns an error if --nodes does not match the directory.
func nodeIndexesToStart(f devFlags) ([]int, error) {
	var found, fresh []int
	for i := range maxDevNodes {
		if _, err := os.Stat(filepath.Join(f.dir, devNodeName(i))); err == nil {
			found = append(found, i)
		}
		if i < f.nodes {
			fresh = append(fresh, i)
		}
	}
	switch {
	case len(found) == 0:
		return fresh, nil
	case len(found) == f.nodes:
		return found, nil
	}
	if _, err := os.Stat(filepath.Join(f.dir, readyMarkerFile)); f.nodesFlagGiven || err != nil {
		return nil, cmdenv.Usagef("%s contains a cluster of %d nodes: run starling dev --nodes %d, "+
			"or choose another --dir", f.dir, len(found), len(found))
	}
	return found, nil
}

// createNodeDirs creates the directories of all nodes before any node starts. Otherwise, the run
// after a failed start would find a smaller cluster.
func createNodeDirs(dir string, indexes []int) error {
	for _, i := range indexes {
		if err := os.MkdirAll(filepath.Join(dir, devNodeName(i)), 0o700); err != nil {
			return err
		}
	}
	return nil
}

// devCluster is the cluster of "starling dev". All of its nodes run in this process.
type devCluster struct {
	env   *cmdenv.Env
	log   *telemetry.LineWriter
	nodes []devNode
}

type devNode struct {
	*node.Node
	config config.Config
}

func (n devNode) close() error { return servercmd.CloseNode(n.Node, n.config.DrainTimeout) }

func (d *devCluster) startNode(ctx context.Context, c config.Config) error {
	n, err := node.Start(ctx, node.Options{
		Config: c, Logger: telemetry.NewLogger(d.log, c), Console: servercmd.NewConsole, API: servercmd.NewAPI,
		Tables: dynamodb.NewValidator(),
	})
	if err != nil {
		return fmt.Errorf("failed to start node %s: %w", c.Name, err)
	}
	d.nodes = append(d.nodes, devNode{n, c})
	return nil
}

// awaitReady waits until all nodes are ready, a node fails, or ctx is done.
func (d *devCluster) awaitReady(ctx context.Context) error {
	for i := 0; i < len(d.nodes); i++ {
		select {
		case <-d.nodes[i].Ready():
		case <-d.nodes[i].Done():
			if err := d.onNodeStopped(i); err != nil {
				return err
			}
			i--
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}

// onNodeStopped is called when d.nodes[i] has stopped by itself. If the node has left the cluster
// and other nodes remain, onNodeStopped deletes the node's data and removes the node from d.nodes.
// In any other case, it returns an error.
func (d *devCluster) onNodeStopped(i int) error {
	n := d.nodes[i]
	if !errors.Is(n.Err(), node.ErrDeparted) || len(d.nodes) == 1 {
		return fmt.Errorf("node %s stopped: %w", n.Name(), n.Err())
	}
	err := n.close()
	if errors.Is(err, node.ErrDeparted) {
		err = nil
	}
	if err := errors.Join(err, os.RemoveAll(n.config.Dir)); err != nil {
		return fmt.Errorf("failed to clean up after node %s left the cluster: %w", n.Name(), err)
	}
	d.env.Notef("Node %s has left the cluster, and its data was deleted. The other nodes are still running.", n.Name())
	d.nodes = slices.Delete(d.nodes, i, i+1)
	return nil
}

// awaitDiscovery waits until every node sees all nodes as ready. Before that, writes may fail to
// reach a quorum.
func (d *devCluster) awaitDiscovery(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	var group errgroup.Group
	for _, n := range d.nodes {
		group.Go(func() error { return awaitPeersReady(ctx, n.Addrs().Client, len(d.nodes)) })
	}
	return group.Wait()
}

// awaitPeersReady waits until the node at addr sees at least the given number of nodes alive and
// ready.
func awaitPeersReady(ctx context.Context, addr string, nodes int) error {
	c, err := client.Open(ctx, []string{addr})
	if err != nil {
		return err
	}
	for {
		s, err := c.Status(ctx, client.LocalOnly())
		if err != nil {
			return errors.Join(err, c.Close())
		}
		ready := 0
		for _, n := range s.Nodes {
			if n.Liveness == client.Alive && n.Ready {
				ready++
			}
		}
		if ready >= nodes || !workers.Sleep(ctx, pollInterval) {
			return errors.Join(ctx.Err(), c.Close())
		}
	}
}

// printAddresses prints the line of JSON that tells a program that the cluster is ready.
func (d *devCluster) printAddresses(dir string) error {
	type addresses struct {
		Name       string `json:"name"`
		ClientAddr string `json:"client_addr"`
		APIURL     string `json:"api_url"`
		ConsoleURL string `json:"console_url"`
	}
	ready := struct {
		Nodes []addresses `json:"nodes"`
		Dir   string      `json:"dir"`
	}{Dir: dir}
	for _, n := range d.nodes {
		a := n.Addrs()
		ready.Nodes = append(ready.Nodes, addresses{n.Name(), a.Client, "http://" + a.API, "http://" + a.HTTP})
	}
	if err := render.EncodeJSON(d.env.Stdout, ready); err != nil {
		return err
	}
	return d.env.Stdout.Flush()
}

// printWelcome prints the addresses of the nodes and some commands to try.
func (d *devCluster) printWelcome(f devFlags, archive backupcmd.ArchiveSetup, took time.Duration) {
	env := d.env
	t := render.NewTable("NODE", "CLIENT ADDRESS", "METRICS")
	for _, n := range d.nodes {
		t.Add(n.Name(), n.Addrs().Client, "http://"+n.Addrs().HTTP+"/metrics")
	}
	t.Write(env.Stdout, nil)
	where := "in " + f.dir
	if f.ephemeral {
		where = "in a temporary directory that is deleted on exit"
	}
	if f.archive != "" && f.archive != archiveOff {
		where += ", and backups in " + f.archive
	}
	fmt.Fprintf(env.Stdout, "\nConsole: http://%s/\n", d.nodes[0].Addrs().HTTP)
	fmt.Fprintf(env.Stdout, "HTTP API: http://%s/v1/buckets\n", d.nodes[0].Addrs().API)
	if f.archive == "" && archive.Location != "" {
		fmt.Fprintf(env.Stdout, "Backup archive: %s (retains %d days; --archive off disables it)\n",
			filepath.Dir(archive.Location), retentionDays)
	}
	fmt.Fprintf(env.Stdout, "\nReady after %.1f s, with data %s.", took.Seconds(), where)
	fmt.Fprint(env.Stdout, gettingStartedText(d.nodes[0].Addrs().Client)+"Ctrl-C stops the cluster.\n")
	_ = env.Stdout.Flush() // Stdout keeps the error, and the flush at exit reports it
}

// gettingStartedText returns commands to try on the cluster at addr. If addr is not the default
// address, the text includes a warning, because commands without an address could write to another
// cluster.
func gettingStartedText(addr string) string {
	const try = "Try this in another terminal:\n\n"
	const commands = "  starling set greeting hello\n  starling get greeting --explain\n\n"
	if addr == cmdenv.DefaultAddr {
		return " " + try + commands
	}
	return "\nThis cluster is not at the default address, " + cmdenv.DefaultAddr +
		", so set STARLING_ADDR first. " + try +
		"  export STARLING_ADDR=" + addr + "\n" + commands
}

// wait blocks until ctx is done or a node stops for a reason other than leaving the cluster.
func (d *devCluster) wait(ctx context.Context) error {
	for {
		done := []reflect.SelectCase{{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(ctx.Done())}}
		for _, n := range d.nodes {
			done = append(done, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(n.Done())})
		}
		chosen, _, _ := reflect.Select(done)
		if chosen == 0 {
			return nil
		}
		if err := d.onNodeStopped(chosen - 1); err != nil {
			return err
		}
	}
}

func (d *devCluster) close() error {
	var group errgroup.Group
	for _, n := range d.nodes {
		group.Go(n.close)
	}
	return group.Wait()
}
