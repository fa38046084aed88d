package servercmd

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/node/config"
)

func TestSupervisorsSeeAnEncryptingNodeAsAlive(t *testing.T) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := config.Default()
	c.HTTPAddr = free.Addr().String()
	free.Close()
	notified, socket := net.Pipe()
	defer socket.Close()
	r := &encryptionReporter{config: c, log: slog.New(slog.DiscardHandler), systemd: &systemdNotifier{conn: socket}}
	state := make(chan string, 1)
	go func() {
		buf := make([]byte, 100)
		n, _ := notified.Read(buf)
		state <- string(buf[:n])
	}()
	r.report("1 of 3")
	r.report("2 of 3")
	if got := <-state; got != "READY=1\nSTATUS=1 of 3" {
		t.Errorf("systemd was told %q", got)
	}

	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for path, want := range map[string]int{"/healthz": http.StatusOK, "/readyz": http.StatusServiceUnavailable} {
		resp, err := web.Get("http://" + c.HTTPAddr + path)
		for deadline := time.Now().Add(time.Minute); err != nil && time.Now().Before(deadline); time.Sleep(time.Millisecond) {
			resp, err = web.Get("http://" + c.HTTPAddr + path)
		}
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		if resp.Body.Close(); resp.StatusCode != want || strings.TrimSpace(string(body)) != "2 of 3" {
			t.Errorf("%s: got %d and %q, want %d and the progress", path, resp.StatusCode, body, want)
		}
	}
	r.report("")
	if free, err = net.Listen("tcp", c.HTTPAddr); err != nil {
		t.Fatalf("the node cannot open its port: %v", err)
	}
	free.Close()
}
