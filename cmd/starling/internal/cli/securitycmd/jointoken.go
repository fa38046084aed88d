package securitycmd

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
)

// defaultJoinTokenValidity is the default validity period of a join token.
const defaultJoinTokenValidity = time.Hour

func certTokenCommand(env *cmdenv.Env) *cobra.Command {
	var dir, node string
	var hosts []string
	var validity time.Duration
	cmd := &cobra.Command{
		Use:   "token --name NODE",
		Short: "Create a join token that lets a node request its certificate",
		Long: `Create a join token, which a new node uses to request its mTLS certificate from an existing node.
Use a token for machines that must not hold the CA key. On the new machine, save the token as
join.token in a dedicated directory, and pass that directory to the node with --certs.

Set --addr to the client addresses at which the new machine can reach nodes that have ca.key. Those
nodes do not have to be running yet. Keep the token secret until it expires: anyone who has it can
impersonate the new node.`,
		Example: `  (umask 077 && starling cert token --name n4 --addr 10.0.0.1:7400,10.0.0.2:7400 > join.token)
  (umask 077 && starling cert token --name n4 --valid 24h --host n4.db.example.com > join.token)`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if validity <= 0 || validity > certs.MaxJoinTokenTTL {
				return cmdenv.Usagef("--valid %v: the validity period must be positive and at most %v",
					validity, certs.MaxJoinTokenTTL)
			}
			if node == "" || node == identity.WildcardName {
				return cmdenv.Usagef("--name is required: a join token is valid for one specific node")
			}
			addrs, err := env.Addrs()
			if err != nil {
				return err
			}
			if bad := env.FirstMalformedAddr(); bad != "" {
				return cmdenv.Usagef("invalid --addr %s: must be host:port", bad)
			}
			ticket, err := newJoinToken(dir, node, hosts, validity)
			if err != nil {
				return err
			}
			ticket.IssuerAddrs = addrs
			return showJoinToken(env, ticket, node, time.Now().Add(validity))
		},
	}
	cmd.Flags().StringVar(&dir, "dir", defaultCertDir, "CA directory created by starling cert init")
	cmd.Flags().StringVar(&node, "name", "", "name of the new node; must match its --name setting")
	cmd.Flags().DurationVar(&validity, "valid", defaultJoinTokenValidity, "how long the token is valid")
	cmd.Flags().StringSliceVar(&hosts, "host", nil, "host names and IP addresses to include in the certificate, "+
		"for clients that verify host names, such as browsers")
	return cmd
}

// newJoinToken creates a join token: short-lived credentials with which a new node requests its
// certificate. The caller sets t.Addrs to the nodes that the new node should contact.
func newJoinToken(dir, node string, hosts []string, validity time.Duration) (t identity.Ticket, err error) {
	authority, err := loadAuthority(dir)
	if err != nil {
		return t, fmt.Errorf("%w; set --dir to the directory created by starling cert init", err)
	}
	if t.CACerts, err = os.ReadFile(filepath.Join(dir, certs.CACertFile)); err != nil {
		return t, err
	}
	name := identity.Name{Cluster: authority.Cluster(), Kind: identity.Node, Name: node}
	if t.KeyPair, err = authority.Issue(name, hosts, time.Now(), validity); err != nil {
		return t, &cmdenv.UsageError{Err: err}
	}
	return t, nil
}

func showJoinToken(env *cmdenv.Env, t identity.Ticket, node string, expires time.Time) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(map[string]any{
			"token": t.Encode(), "name": node, "addrs": t.IssuerAddrs, "expires": expires,
		})
	}
	fmt.Fprintln(env.Stdout, t.Encode())
	hasRemoteAddr := false
	for _, addr := range t.IssuerAddrs {
		host, _, err := net.SplitHostPort(addr)
		ip := net.ParseIP(host)
		hasRemoteAddr = hasRemoteAddr || err == nil && host != "localhost" && (ip == nil || !ip.IsLoopback())
	}
	if !hasRemoteAddr {
		env.FlushNotef("The token contains only loopback addresses, so node %s can use it only on this machine. "+
			"To create a token for another machine, set --addr.", node)
	}
	return nil
}
