package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/starling-db/starling/node/config"
)

func configFromArgs(t *testing.T, args ...string) config.Config {
	t.Helper()
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	config.AddFlags(flags)
	if err := flags.Parse(append(args, "--name=n")); err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(flags, nil, "")
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestUnprotectedPorts(t *testing.T) {
	const clients, peers = "client-addr 10.0.0.1:7400", "peer-addr 10.0.0.1:7401, gossip-addr 10.0.0.1:7402"
	const api = "api-addr 10.0.0.1:7404"
	for args, want := range map[string]string{
		"":                                   "",
		"--host=::1":                         "",
		"--host=localhost":                   "",
		"--host=::ffff:127.0.0.2":            "",
		"--http-addr=:7403":                  "",
		"--host=10.0.0.1 --insecure=private": "",
		"--host=0.0.0.0 --insecure=private":  "",
		"--host=203.0.113.1 --insecure=on":   "",
		"--host=203.0.113.1 --certs=c":       "",
		"--host=:: --certs=c --auth=off":     "",
		"--host=203.0.113.1 --certs=c --tls=accept --insecure=private":  "",
		"--client-addr=:7400 --certs=c --tls=off --client-tls=require":  "",
		"--peer-addr=:7401 --gossip-addr=:1 --certs=c --client-tls=off": "",
		"--host=10.0.0.1":                                          clients + ", " + peers + ", " + api + "; require TLS with --certs",
		"--client-addr=:7400":                                      "through client-addr :7400;",
		"--peer-addr=0.0.0.0:7401":                                 "through peer-addr 0.0.0.0:7401;",
		"--gossip-addr=[::]:7402":                                  "through gossip-addr [::]:7402;",
		"--api-addr=[fd00::1]:7404":                                "through api-addr [fd00::1]:7404;",
		"--host=10.0.0.1 --certs=c --tls=accept":                   clients + ", " + peers + ", " + api + "; require TLS by removing --tls",
		"--host=10.0.0.1 --certs=c --client-tls=accept":            "through " + clients + ", " + api + ";",
		"--host=10.0.0.1 --certs=c --tls=off --client-tls=require": "through " + peers + ";",
		"--host=203.0.113.1 --insecure=private":                    "or set --insecure on",
	} {
		err := checkExposure(configFromArgs(t, strings.Fields(args)...), "")
		if want == "" && err != nil || want != "" && (!errors.Is(err, ErrUnprotected) || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
	if err := checkExposure(configFromArgs(t, "--host=localhost"), "localhost"); !errors.Is(err, ErrUnprotected) {
		t.Errorf("a host name that stands for all interfaces: %v", err)
	}
}

func TestUnprotectedNodeChangesNothing(t *testing.T) {
	for name, run := range map[string]func(context.Context, Options) error{
		"Check": Check,
		"Start": func(ctx context.Context, o Options) error { _, err := Start(ctx, o); return err },
	} {
		dir := t.TempDir()
		c := configFromArgs(t, "--client-addr=:0", "--dir", filepath.Join(dir, "data"), "--audit-log", filepath.Join(dir, "audit"))
		err := run(t.Context(), Options{Config: c})
		if !errors.Is(err, ErrUnprotected) || !strings.Contains(err.Error(), "--certs") ||
			!strings.Contains(err.Error(), "--insecure private") {
			t.Errorf("%s: got %v, want both remedies", name, err)
		}
		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
			t.Errorf("%s created %v: %v", name, entries, err)
		}
	}
}
