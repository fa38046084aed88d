//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
)

const (
	// pollInterval is long, because each poll costs the nodes CPU time.
	pollInterval     = 500 * time.Millisecond
	progressInterval = 10 * time.Second
	// awaitTimeout limits each wait for a background job.
	awaitTimeout = 2 * time.Hour
)

// await calls check until it returns nil, and logs its other results as progress. It fails if one of the
// nodes exits.
func (s *suite) await(ctx context.Context, nodes []*spawn.Server, check func() error) error {
	start := time.Now()
	for nextLog := progressInterval; ; {
		pending := check()
		waited := time.Since(start)
		if pending == nil || waited > awaitTimeout {
			return pending
		}
		for _, n := range nodes {
			if !n.Running() {
				return fmt.Errorf("%s has exited; its log ends:\n%s", n.Name, n.Tail(15))
			}
		}
		if waited >= nextLog {
			s.logf("  after %.0f s: %v", waited.Seconds(), pending)
			nextLog += progressInterval
		}
		if err := pause(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// clusterAt returns a stopped cluster with the names and addresses of c, its data under dir, and more flags.
func clusterAt(c *spawn.Cluster, dir string, args ...string) *spawn.Cluster {
	out := &spawn.Cluster{Options: c.Options}
	out.Dir, out.Args = dir, slices.Concat(c.Args, args)
	for _, n := range c.Servers {
		nodeDir := filepath.Join(dir, n.Name)
		out.Servers = append(out.Servers, &spawn.Server{Addrs: n.Addrs, Dir: nodeDir, Process: spawn.Process{
			Name: n.Name, Binary: n.Binary, Env: n.Env, LogFile: n.LogFile, OwnProcessGroup: n.OwnProcessGroup,
			Args: slices.Concat(n.Args, args, []string{"--dir", nodeDir}),
		}})
	}
	return out
}

func killAll(c *spawn.Cluster) {
	for _, n := range c.Servers {
		n.Kill()
	}
}

// stopForCopying stops a store's loaded cluster, if it is running, once its low watermarks have passed
// all writes. In a cluster that has run for a while, they have passed nearly all. Without them, the former
// owners of a join would hand over every item.
func (s *suite) stopForCopying(ctx context.Context, store string) error {
	c := s.clusters[store]
	if !c.Servers[0].Running() {
		return nil
	}
	s.logf("waiting for the low watermarks of %s", store)
	if err := s.resume(ctx, store); err != nil {
		return err
	}
	if err := errors.Join(s.awaitIdle(ctx, store), spawn.StopAll(c.Servers, stopTimeout)); err != nil {
		return err
	}
	c = clusterAt(c, c.Dir, "--repair-interval", "3s")
	defer killAll(c)
	if err := startNodes(ctx, c.Servers); err != nil {
		return err
	}
	// A node without a watermark reports the time since its start, which is earlier than this.
	ready := time.Now()
	err := s.await(ctx, c.Servers, func() error {
		for _, n := range c.Servers {
			elapsed := time.Since(ready).Seconds()
			metrics, err := scrape(ctx, n)
			if err != nil {
				return err
			}
			if age := metrics["starling_watermark_oldest_seconds"]; age == 0 || age > elapsed {
				return fmt.Errorf("the oldest low watermark of %s is %.0f s old", n.Name, age)
			}
		}
		return nil
	})
	return errors.Join(err, spawn.StopAll(c.Servers, stopTimeout))
}

// onCopy calls measure with a stopped copy of a store's loaded cluster, whose nodes get additional flags.
// Meanwhile, the copy takes the original's place in s.clusters. The original remains stopped, because both
// have the same addresses.
func (s *suite) onCopy(
	ctx context.Context, store string, args []string, measure func(*spawn.Cluster) (report, error),
) (_ report, err error) {
	if err := s.stopForCopying(ctx, store); err != nil {
		return report{}, err
	}
	original := s.clusters[store]
	c := clusterAt(original, original.Dir+"-copy", args...)
	s.clusters[store] = c
	defer func() {
		killAll(c)
		s.clusters[store] = original
		err = errors.Join(err, os.RemoveAll(c.Dir))
	}()
	for i, n := range original.Servers {
		if err := copyDataDir(n.Dir, c.Servers[i].Dir); err != nil {
			return report{}, err
		}
	}
	return measure(c)
}

// copyDataDir copies the directory of a stopped node, with hard links for its immutable files.
func copyDataDir(from, to string) error {
	return fs.WalkDir(os.DirFS(from), ".", func(name string, entry fs.DirEntry, err error) error {
		source, target := filepath.Join(from, name), filepath.Join(to, name)
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.MkdirAll(target, 0o700)
		case name == "ballast": // it is large, and a node creates it at startup
			return nil
		case isImmutable(name):
			return os.Link(source, target)
		}
		data, err := os.ReadFile(source)
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, 0o600)
	})
}
