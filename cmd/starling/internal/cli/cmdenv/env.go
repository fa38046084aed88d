package cmdenv

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/starling-db/starling/internal/base/keyfile"
)

// Streams holds a command's standard streams, environment variables and network dialer, so that
// tests can replace them.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
	// Environ is the environment, as "KEY=value" pairs.
	Environ []string
	// IsTerminal reports whether one of the writers is a terminal.
	IsTerminal func(w io.Writer) bool
	// HumanReadable forces human-readable output even though stdout is not a terminal.
	HumanReadable bool
	// Dial connects to a node. If it is nil, the client uses TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

// Getenv returns the value of an environment variable, or "" if it is not set.
func (s *Streams) Getenv(name string) string {
	value := ""
	for _, pair := range s.Environ {
		if k, v, ok := strings.Cut(pair, "="); ok && k == name {
			value = v
		}
	}
	return value
}

// Env holds the state of one invocation of the binary. It is not safe for concurrent use.
type Env struct {
	Streams
	// Stdout buffers the command's output. It is flushed when the command returns.
	Stdout *bufio.Writer
	// outFilter and errFilter are Out and Err if they lead to a terminal, and otherwise nil.
	outFilter, errFilter *terminalWriter
	// passwordReader reads passwords from stdin, one per line. It is created on first use and then
	// reused, because it may have buffered the next password.
	passwordReader *bufio.Reader
	// token is the access token loaded from --token-file or from a saved login, or nil.
	token *tokenFile
	// clientWarning guards the warning of client.Open.
	clientWarning sync.Once

	// Global flags.
	Addr       string
	datacenter string
	CertDir    string
	TokenFile  string
	Timeout    time.Duration
	Output     Format

	// CommandStarted is set once the command line has been parsed and the command has started. An
	// error that occurs before then is reported as a usage error.
	CommandStarted bool
	// SkipTokenAuth is set if the command must connect without an access token, as starling login does.
	SkipTokenAuth bool
	// stdinConsumed is set once a "-" argument has consumed stdin.
	stdinConsumed bool
	// CommandResponse is the cluster's response to the command. Commands record it so that the guided demo
	// (starling tour), which runs them in process, can inspect it.
	CommandResponse any
}

// New returns an environment that uses the given streams. If Stdout or Err leads to a terminal, it
// escapes control characters. The caller must call Flush.
func New(s Streams) *Env {
	env := &Env{Streams: s}
	env.IsTerminal = func(w io.Writer) bool { return s.IsTerminal != nil && s.IsTerminal(unfiltered(w)) }
	if env.IsTerminal(s.Out) {
		env.outFilter = &terminalWriter{terminal: s.Out}
		env.Out = env.outFilter
	}
	if env.IsTerminal(s.Err) {
		env.errFilter = &terminalWriter{terminal: s.Err}
		env.Err = env.errFilter
	}
	env.Stdout = bufio.NewWriterSize(env.Out, 64<<10)
	return env
}

// Flush writes all buffered output when the command has returned.
func (env *Env) Flush() error {
	_ = env.errFilter.flush() // a failure to write to stderr cannot be reported
	if err := env.Stdout.Flush(); err != nil {
		return err
	}
	return env.outFilter.flush()
}

// FlushNotef is like Notef, but first flushes stdout so that the message follows the output so far.
// Only the goroutine that writes to stdout may call it.
func (env *Env) FlushNotef(format string, args ...any) {
	_ = env.Stdout.Flush() // Stdout keeps the error, and the flush at exit reports it
	env.Notef(format, args...)
}

// Notef writes a human-readable line to stderr.
func (env *Env) Notef(format string, args ...any) {
	fmt.Fprintf(env.Err, format+"\n", args...)
}

// AddGlobalFlags defines the flags that all commands inherit. Their defaults come from environment
// variables.
func (env *Env) AddGlobalFlags(flags *pflag.FlagSet) {
	addr := env.Getenv("STARLING_ADDR")
	if addr == "" {
		addr = DefaultAddr
	}
	flags.StringVar(&env.Addr, "addr", addr, "comma-separated node addresses (env STARLING_ADDR)")
	flags.StringVar(&env.datacenter, "datacenter", env.Getenv("STARLING_DATACENTER"),
		"local datacenter, for routing and local_* consistency levels (env STARLING_DATACENTER)")
	flags.StringVar(&env.CertDir, "cert-dir", env.Getenv("STARLING_CERT_DIR"),
		"directory of TLS certificates for connecting to the cluster (env STARLING_CERT_DIR)")
	flags.StringVar(&env.TokenFile, "token-file", env.Getenv("STARLING_TOKEN_FILE"),
		"file with an access token to use instead of a certificate (env STARLING_TOKEN_FILE)")
	for _, name := range []string{"cert-dir", "token-file"} {
		if f := flags.Lookup(name); keyfile.LooksLikeSecret(f.DefValue) {
			f.DefValue = "" // the help shows it
		}
	}
	flags.DurationVar(&env.Timeout, "timeout", 0, "timeout for each request, such as 500ms (default 10s)")
	flags.VarP(&env.Output, "output", "o", "output format: table, json or raw")
}
