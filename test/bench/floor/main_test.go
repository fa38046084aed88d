package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/internal/tools/spawn"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// startNodes starts the baseline store's nodes in this process.
func startNodes(t *testing.T) (addrs []string) {
	t.Helper()
	addrs, err := spawn.FreeAddrs(numNodes)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for i := range numNodes {
		dir := t.TempDir()
		running.Go(func() {
			if err := runNode(ctx, i, addrs, dir); err != nil {
				t.Error(err)
			}
		})
	}
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return addrs
}

func runFloor(ctx context.Context, args ...string) (string, error) {
	var out strings.Builder
	cmd := rootCommand(&out)
	cmd.SetArgs(append([]string{}, args...)) // given nil, cobra would use os.Args
	err := cmd.ExecuteContext(ctx)
	return out.String(), err
}

func TestLoad(t *testing.T) {
	addrs := strings.Join(startNodes(t), ",")
	if out, err := runFloor(t.Context(), "load", "floor", "--addrs", addrs, "--fill", "--items", "500"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, store := range []string{"floor", "direct"} {
		for _, workload := range []string{"a", "c", "w"} {
			out, err := runFloor(t.Context(), "load", store, "--addrs", addrs, "--items", "500", "--workload", workload, "--clients", "8",
				"--duration", "200ms", "--warmup", "0s", "--pids", fmt.Sprint(os.Getpid()))
			var r Report
			if err != nil || json.Unmarshal([]byte(out), &r) != nil {
				t.Fatalf("%s %s: %v: %s", store, workload, err, out)
			}
			if r.StoreName != store || r.Result.Total.Succeeded == 0 ||
				r.Result.Total.Failed != 0 || r.ServerCPUSeconds == 0 {
				t.Errorf("%s %s: %s", store, workload, out)
			}
		}
	}
	// Reads of items that were never written fail the run.
	if _, err := runFloor(t.Context(), "load", "floor", "--addrs", addrs, "--workload", "c", "--duration", "50ms"); err == nil {
		t.Error("reads of missing items succeeded")
	}
}

// TestReadsSeeWrites checks that a read returns the preceding write, whichever nodes serve them.
func TestReadsSeeWrites(t *testing.T) {
	addrs := startNodes(t)
	for _, direct := range []bool{false, true} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		s, err := openBaselineStore(ctx, addrs, direct)
		if err != nil {
			t.Fatal(err)
		}
		for i := range 300 {
			want := fmt.Sprint(direct, i)
			if err := s.Put(ctx, i, []byte("key"), []byte(want)); err != nil {
				t.Fatal(err)
			}
			if got, err := s.Get(ctx, i/3, []byte("key")); err != nil || string(got) != want {
				t.Fatalf("read %q, %v after writing %q", got, err, want)
			}
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

func TestUsageErrors(t *testing.T) {
	for _, args := range [][]string{
		{"node", "--addrs", "127.0.0.1:1"}, {"load", "floor"}, {"load", "abacus", "--addrs", "127.0.0.1:1"}, {"load"},
	} {
		if _, err := runFloor(t.Context(), args...); err == nil {
			t.Errorf("%v was accepted", args)
		}
	}
}
