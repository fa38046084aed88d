package servercmd

import (
	"log/slog"
	"net"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// systemdNotifier reports the node's state to systemd as described in sd_notify(3). If
// NOTIFY_SOCKET is not set, notifications are no-ops and tick never fires.
type systemdNotifier struct {
	// tick fires once per second, to prompt the caller to report the current state.
	tick      <-chan time.Time
	conn      net.Conn
	lastState string
	log       *slog.Logger
}

func newSystemdNotifier(env *cmdenv.Env, log *slog.Logger) *systemdNotifier {
	socket := env.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return &systemdNotifier{}
	}
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		log.Error("failed to connect to the systemd notification socket", "error", err)
		return &systemdNotifier{}
	}
	return &systemdNotifier{tick: time.Tick(time.Second), conn: conn, log: log}
}

// notify sends the state if it has changed. It blocks for at most a second if systemd is not
// reading.
func (s *systemdNotifier) notify(state string) {
	if s.conn == nil || state == s.lastState {
		return
	}
	_ = s.conn.SetWriteDeadline(time.Now().Add(time.Second)) // on error, the Write below also fails
	if _, err := s.conn.Write([]byte(state)); err != nil {
		s.log.Warn("failed to notify systemd of the node's state", "error", err)
		return // retried on the next tick
	}
	s.lastState = state
}

func (s *systemdNotifier) close() {
	if s.conn != nil {
		_ = s.conn.Close() // datagrams are not buffered, so a failed Close loses nothing
	}
}
