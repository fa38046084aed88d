package cli

import (
	"io"
	"testing"
)

func TestTopQuitKeysRestoreTerminal(t *testing.T) {
	cluster, _ := startLeaseCluster(t)
	for _, key := range []string{"q", "\x03"} {
		s := newShellSession(t, cluster, `modes=$(stty -g); TERM=xterm ${RUN%% lease run *} top; code=$?
			[ "$(stty -g)" = "$modes" ]; same=$?; echo; echo "=exit $code, modes $same"`).startOnTerminal()
		if _, err := s.output.ReadString('\n'); err != nil { // the first line of the report
			t.Fatal(err)
		}
		if _, err := io.WriteString(s.input, "x"+key); err != nil {
			t.Fatal(err)
		}
		s.expect("exit 0, modes 0")
	}
}
