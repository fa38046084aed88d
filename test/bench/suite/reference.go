//go:build unix

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// Names of the stores that are measured.
const (
	storeStarling       = "starling"
	storeRelease        = "release" // the Starling binary given by --release
	storeLinearizable   = "linear"  // Starling with a linearizable bucket and conditional writes
	storeBaseline       = "floor"   // the minimal baseline store
	storeBaselineDirect = "direct"  // the baseline with client-coordinated reads
	storePebble         = "pebble"  // bare Pebble inside this process
	storeRedis          = "redis"
	storeEtcd           = "etcd"
	// storeEtcdTxn is etcd with conditional updates.
	storeEtcdTxn = "transactions"
)

// numReferenceNodes is the number of servers of each store other than Starling.
const numReferenceNodes = 3

// referenceStore is a store that Starling is compared with.
type referenceStore struct {
	servers []*spawn.Process
	// addrs holds the client addresses of the servers.
	addrs []string
}

// backingStore returns the store whose servers the named store uses.
func backingStore(name string) string {
	switch name {
	case storeLinearizable:
		return storeStarling
	case storeBaselineDirect:
		return storeBaseline
	case storeEtcdTxn:
		return storeEtcd
	}
	return name
}

// isStarling reports whether Starling nodes serve the named store.
func isStarling(name string) bool { return backingStore(name) == storeStarling || name == storeRelease }

// isReference reports whether servers other than Starling serve the named store.
func isReference(name string) bool { return !isStarling(name) }

// isOptIn reports whether a store is measured only if --only names it.
func isOptIn(name string) bool { return backingStore(name) != name }

// serverArgs maps each store to a function that returns the arguments of server self. Each server
// has a data directory, a client address and a peer address.
var serverArgs = map[string]func(self int, dir string, clients, peers []string) ([]string, error){
	storeBaseline: func(self int, dir string, clients, _ []string) ([]string, error) {
		return []string{"node", "--self", strconv.Itoa(self), "--addrs", strings.Join(clients, ","), "--dir", dir}, nil
	},
	// The first server is the primary.
	storeRedis: func(self int, dir string, clients, _ []string) ([]string, error) {
		args := []string{"--bind", "127.0.0.1", "--port", port(clients[self]), "--dir", dir, "--save", "", "--appendonly", "yes", "--appendfsync", "always"}
		if self > 0 {
			args = append(args, "--replicaof", "127.0.0.1 "+port(clients[0]))
		}
		return args, nil
	},
	"nats": func(self int, dir string, clients, peers []string) ([]string, error) {
		file := filepath.Join(dir, "nats.conf")
		text := fmt.Sprintf("server_name: n%d\nlisten: %q\njetstream { store_dir: %q, sync_interval: always }\n"+
			"cluster { name: bench, listen: %q, routes: [\"nats://%s\"] }\n", self, clients[self], dir, peers[self], strings.Join(peers, `", "nats://`))
		return []string{"--config", file}, os.WriteFile(file, []byte(text), 0o600)
	},
	storeEtcd: func(self int, dir string, clients, peers []string) ([]string, error) {
		var all []string
		for i, addr := range peers {
			all = append(all, fmt.Sprintf("n%d=http://%s", i, addr))
		}
		client, peer := "http://"+clients[self], "http://"+peers[self]
		return []string{
			"--name", fmt.Sprint("n", self), "--data-dir", filepath.Join(dir, "data"), "--log-level", "warn",
			"--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer,
			"--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(all, ","),
		}, nil
	},
}

func port(addr string) string { return addr[strings.LastIndex(addr, ":")+1:] }

// startReference starts the servers of a store, each in its own directory. It does not wait for
// them, because the load generator does.
func (s *suite) startReference(name, parent string) error {
	addrs, err := spawn.FreeAddrs(2 * numReferenceNodes)
	if err != nil {
		return err
	}
	b := &referenceStore{addrs: addrs[:numReferenceNodes]}
	s.references[name] = b
	for i := range numReferenceNodes {
		dir := filepath.Join(parent, name+strconv.Itoa(i+1))
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}
		args, err := serverArgs[name](i, dir, addrs[:numReferenceNodes], addrs[numReferenceNodes:])
		if err != nil {
			return err
		}
		p := &spawn.Process{
			Name: filepath.Base(dir), Binary: s.opts.binaries[name], Args: args,
			Env:     append(spawn.ServerEnviron(), s.opts.serverEnv()...),
			LogFile: dir + ".log", OwnProcessGroup: true,
		}
		if err := p.Start(); err != nil {
			return err
		}
		b.servers = append(b.servers, p)
	}
	return nil
}

// storeNames lists all stores in the order in which their runs are interleaved.
var storeNames = []string{
	storeStarling, storeRelease, storeLinearizable, storeBaseline,
	storeBaselineDirect, storePebble, storeRedis, "nats", storeEtcd, storeEtcdTxn,
}

// suiteStores lists the stores that each suite can measure, in the order of storeNames.
var suiteStores = map[string][]string{
	ycsbSuite: {
		storeStarling, storeRelease, storeLinearizable, storeBaseline,
		storeBaselineDirect, storeRedis, "nats", storeEtcd, storeEtcdTxn,
	},
	bulkSuite: {storeStarling, storeRelease, storePebble, storeRedis},
	sizeSuite: {storeStarling, storeRelease, storePebble},
	apiSuite:  {storeStarling, storeRelease},
	appSuite:  {storeStarling, storeRelease, storeRedis, "nats", storeEtcd},

	featuresSuite: {storeStarling, storeRelease},

	growthSuite: {storeStarling}, queueSuite: {storeStarling}, enduranceSuite: {storeStarling},
}

// resolveStores selects the stores to measure and locates their binaries.
func (o *options) resolveStores() error {
	o.binaries = map[string]string{
		storeStarling: o.starlingBinary, storeRelease: o.releaseBinary, storeBaseline: o.baselineBinary,
		storeRedis: o.redisBinary, "nats": o.natsBinary, storeEtcd: o.etcdBinary,
	}
	for name, program := range map[string]string{storeRedis: "redis-server", "nats": "nats-server", storeEtcd: "etcd"} {
		if o.binaries[name] == "" {
			o.binaries[name], _ = exec.LookPath(program) // empty if not installed
		}
	}
	available := slices.DeleteFunc(slices.Clone(suiteStores[o.suite]), func(name string) bool {
		return name != storePebble && o.binaries[backingStore(name)] == ""
	})
	if o.conflict == conflictSiblings || o.conflict == conflictLinearizable || o.rate > 0 || o.production {
		if i := slices.IndexFunc(o.onlyStores, isReference); i >= 0 {
			return usagef("--only: %s does not support --conflict, --rate or --production", o.onlyStores[i])
		}
		available = slices.DeleteFunc(available, isReference)
	}
	for _, name := range o.onlyStores {
		if !slices.Contains(available, name) {
			return usagef("--only: %s is unknown, not installed or not part of the %s suite; available: %s",
				name, o.suite, strings.Join(available, ", "))
		}
	}
	for _, name := range available {
		if slices.Contains(o.onlyStores, name) || len(o.onlyStores) == 0 && !isOptIn(name) {
			o.stores = append(o.stores, name)
		}
	}
	if o.releaseBinary != "" && !slices.Contains(o.stores, storeRelease) {
		return usagef("--release requires the store %s, which --only excludes", storeRelease)
	}
	return nil
}

// storesToStart returns the stores whose servers must be started.
func (o *options) storesToStart() (all []string) {
	for _, name := range o.stores {
		if !slices.Contains(all, backingStore(name)) {
			all = append(all, backingStore(name))
		}
	}
	return all
}
