package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/term"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/leasecmd"
)

// Main runs a command line with the streams and signals of this process, and returns the exit code.
// The caller must exit afterward, because Main leaves its signal handler installed. Without the
// handler, a signal that arrived just after the command had finished would kill the process and
// change its exit code.
func Main(args []string) int {
	if leasecmd.MaybeRunHelper(args) {
		return cmdenv.ExitOK
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// The first signal starts a graceful shutdown. A second signal terminates the process.
	context.AfterFunc(ctx, stop)
	return run(ctx, args, cmdenv.Streams{
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Environ: os.Environ(), IsTerminal: isTerminal,
	})
}

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
