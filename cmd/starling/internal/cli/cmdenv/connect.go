package cmdenv

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

// DefaultAddr is a node's default client address.
const DefaultAddr = "127.0.0.1:7400"

// Connect opens a client for the nodes in --addr. The caller must close it.
func (env *Env) Connect(ctx context.Context) (*client.Client, error) {
	addrs, err := env.Addrs()
	if err != nil {
		return nil, err
	}
	return env.ConnectTo(ctx, addrs...)
}

// ConnectTo opens a client for the given nodes. --timeout applies to each of its calls.
func (env *Env) ConnectTo(ctx context.Context, addrs ...string) (*client.Client, error) {
	return env.ConnectFrom(ctx, env.datacenter, addrs...)
}

// Datacenter returns the value of --datacenter.
func (env *Env) Datacenter() string { return env.datacenter }

// ConnectFrom is like ConnectTo for a client in the given datacenter.
func (env *Env) ConnectFrom(ctx context.Context, datacenter string, addrs ...string) (*client.Client, error) {
	opts := []client.Option{client.DialWith(env.Dial)}
	if env.Timeout < 0 {
		return nil, Usagef("invalid --timeout %v: must not be negative", env.Timeout)
	}
	if env.Timeout > 0 {
		opts = append(opts, client.DefaultCallTimeout(env.Timeout))
	}
	if datacenter != "" {
		opts = append(opts, client.InDatacenter(datacenter), client.OnWarning(env.warnOnce))
	}
	var tlsConfig *tls.Config
	if env.CertDir != "" {
		var err error
		if tlsConfig, err = client.LoadTLS(env.CertDir); err != nil {
			return nil, &UsageError{Err: err}
		}
		opts = append(opts, client.WithTLS(tlsConfig))
	}
	credential, err := env.TokenAuthOption(tlsConfig)
	if err != nil {
		return nil, err
	}
	if credential != nil {
		opts = append(opts, credential)
	}
	return client.Open(ctx, addrs, opts...)
}

// warnOnce prints only the first warning, because a command may open several clients.
func (env *Env) warnOnce(message string) {
	env.clientWarning.Do(func() { env.Notef("Warning: %s", message) })
}

// Addrs returns the addresses in --addr.
func (env *Env) Addrs() ([]string, error) {
	var addrs []string
	for addr := range strings.SplitSeq(env.Addr, ",") {
		if addr = strings.TrimSpace(addr); addr != "" {
			addrs = append(addrs, addr)
		}
	}
	if len(addrs) == 0 {
		return nil, Usagef("--addr must contain at least one address")
	}
	return addrs, nil
}

// FirstMalformedAddr returns the first address in --addr that is not of the form host:port, or "".
func (env *Env) FirstMalformedAddr() string {
	addrs, _ := env.Addrs()
	for _, addr := range addrs {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return addr
		}
	}
	return ""
}

// WithClient opens a client for the nodes in --addr, calls f and closes the client.
func (env *Env) WithClient(ctx context.Context, f func(c *client.Client) error) error {
	c, err := env.Connect(ctx)
	if err != nil {
		return err
	}
	err = f(c)
	return errors.Join(err, c.Close())
}

// ClientRunE returns a RunE function that opens a client, calls run and closes the client.
func (env *Env) ClientRunE(
	run func(ctx context.Context, c *client.Client, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return env.WithClient(cmd.Context(), func(c *client.Client) error { return run(cmd.Context(), c, args) })
	}
}

// SingleRequestRunE returns a cobra RunE function for a command that sends a single request. query is the
// client method that sends the request, and show prints the response.
func SingleRequestRunE[T any](
	env *Env, query func(*client.Client, context.Context, ...client.CallOption) (T, error), show func(*Env, T) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		var opts []client.CallOption
		if local, err := cmd.Flags().GetBool("local"); err == nil && local {
			opts = append(opts, client.LocalOnly())
		}
		return env.WithClient(cmd.Context(), func(c *client.Client) error {
			response, err := query(c, cmd.Context(), opts...)
			if err != nil {
				return err
			}
			return show(env, response)
		})
	}
}

// AddLocalFlag adds --local, which limits a command to the node that it connects to.
func AddLocalFlag(cmd *cobra.Command) {
	cmd.Flags().Bool("local", false, "query only the connected node instead of all nodes")
}
