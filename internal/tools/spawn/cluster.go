package spawn

import (
	"errors"
	"path/filepath"
	"strconv"
	"sync"
	"time"
)

// Options configure a Cluster.
type Options struct {
	// Nodes is the number of servers that bootstrap the cluster. Name is the cluster name.
	Nodes int
	Name  string
	// Binary is the path of the executable. Dir is the parent directory of the servers' data and
	// logs.
	Binary, Dir string
	// Args and Env are extra flags and environment variables for every server.
	Args, Env []string
	// OwnProcessGroup shields the servers from the terminal's Ctrl-C.
	OwnProcessGroup bool
}

// Cluster is a set of local server processes named n1, n2 and so on, each with its own directory
// and ports.
type Cluster struct {
	Options
	Servers []*Server
}

// Server is one member of a Cluster. Its process may or may not be running.
type Server struct {
	Process
	Addrs
	Dir string // data directory
}

// NewCluster allocates addresses for the servers but does not start them.
func NewCluster(o Options) (*Cluster, error) {
	c := &Cluster{Options: o}
	for i := range o.Nodes {
		s, err := c.NewServer("n" + strconv.Itoa(i+1))
		if err != nil {
			return nil, err
		}
		c.Servers = append(c.Servers, s)
	}
	return c, nil
}

// NewServer configures another server that joins the cluster, without starting it or adding it to
// Servers. args override the default flags.
func (c *Cluster) NewServer(name string, args ...string) (*Server, error) {
	a, err := FreeAddrs(4)
	if err != nil {
		return nil, err
	}
	s := &Server{Addrs: Addrs{Client: a[0], Peer: a[1], Gossip: a[2], HTTP: a[3]}, Dir: filepath.Join(c.Dir, name)}
	join := s.Gossip
	if len(c.Servers) > 0 {
		join = c.Servers[0].Gossip
	}
	s.Process = Process{
		Name: name, Binary: c.Binary, Env: append(ServerEnviron(), c.Env...), LogFile: s.Dir + ".log", OwnProcessGroup: c.OwnProcessGroup,
		Args: []string{
			"server", "--name", name, "--dir", s.Dir, "--cluster", c.Name,
			"--client-addr", s.Client, "--peer-addr", s.Peer, "--gossip-addr", s.Gossip, "--http-addr", s.HTTP,
			"--join", join, "--bootstrap-expect", strconv.Itoa(c.Nodes),
		},
	}
	s.Args = append(append(s.Args, c.Args...), args...)
	return s, nil
}

// StopAll calls Process.Stop on all servers concurrently.
func StopAll(servers []*Server, timeout time.Duration) error {
	errs := make([]error, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		wg.Go(func() { errs[i] = s.Stop(timeout) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Addrs are the addresses of a server.
type Addrs struct{ Client, Peer, Gossip, HTTP string }
