//go:build unix

package transport

import (
	"bufio"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// serverProcessEnv names the environment variable that enables TestOtherProcess.
const serverProcessEnv = "STARLING_TEST_TRANSPORT_SERVER"

// TestOtherProcess is not a test but the server subprocess of TestProcessStoppedAndKilled. It
// answers only pings, until it is killed or its standard input is closed.
func TestOtherProcess(t *testing.T) {
	if os.Getenv(serverProcessEnv) == "" {
		t.Skip("runs as the other process of TestProcessStoppedAndKilled")
	}
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	h := Handler(func(_ context.Context, _ Peer, batch []*Request) {
		for _, r := range batch {
			if r.Message.GetPing() != nil {
				r.Reply(replyTo(r.Message))
			}
		}
	})
	s := serveOn(lis, testOptions(nil, testIdentity(2)), h)
	defer s.stop()
	_, _ = os.Stdout.WriteString("listening " + lis.Addr().String() + "\n")
	_, _ = bufio.NewReader(os.Stdin).ReadString('\n')
}

// TestProcessStoppedAndKilled repeats the in-memory stop and kill tests with a real process,
// signals and TCP.
func TestProcessStoppedAndKilled(t *testing.T) {
	cmd := exec.Command(os.Args[0], "-test.run=^TestOtherProcess$")
	cmd.Env = append(os.Environ(), serverProcessEnv+"=1")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = stdin.Close(); _ = cmd.Process.Kill(); _ = cmd.Wait() })
	line, err := bufio.NewReader(stdout).ReadString('\n')
	addr, ok := strings.CutPrefix(strings.TrimSpace(line), "listening ")
	if err != nil || !ok {
		t.Fatalf("the subprocess printed %q: %v", line, err)
	}
	peer := Peer{ID: NodeID{2}, Addr: addr}
	p := NewPool(testOptions(nil, testIdentity(1)))
	defer p.Close()
	if _, err := p.Call(timeoutContext(t, time.Minute), peer, pingRequest()); err != nil {
		t.Fatal(err)
	}

	sendSignal(t, cmd, syscall.SIGSTOP)
	var ee *ExpiredError
	err = nil
	for err == nil { // kill(2) returns before every thread has stopped
		_, err = p.Call(timeoutContext(t, 200*time.Millisecond), peer, pingRequest())
	}
	if !errors.As(err, &ee) || !ee.Sent {
		t.Errorf("a stopped process: %v", err)
	}
	sendSignal(t, cmd, syscall.SIGCONT)
	if _, err := p.Call(timeoutContext(t, time.Minute), peer, pingRequest()); err != nil {
		t.Errorf("after SIGCONT: %v", err)
	}

	unanswered := make(chan error, 1)
	go func() {
		_, err := p.Call(timeoutContext(t, time.Minute), peer, readRequest("x"))
		unanswered <- err
	}()
	for p.Stats(false).InFlight == 0 {
		time.Sleep(time.Millisecond)
	}
	sendSignal(t, cmd, syscall.SIGKILL)
	var ue *UnreachableError
	select {
	case err := <-unanswered:
		if !errors.As(err, &ue) || !ue.Sent {
			t.Errorf("a killed process: %v", err)
		}
	case <-time.After(time.Minute):
		t.Fatal("a call to a killed process did not return")
	}
	if _, err := p.Call(timeoutContext(t, time.Minute), peer, pingRequest()); !errors.As(err, &ue) || ue.Sent {
		t.Errorf("afterwards: %v", err)
	}
}

func sendSignal(t *testing.T, cmd *exec.Cmd, s syscall.Signal) {
	t.Helper()
	if err := cmd.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}
