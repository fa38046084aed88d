package securitycmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/cmd/starling/internal/cli/setupcmd"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/node/config"
)

const (
	defaultCertDir = "certs"
	// adminUser is the user for which cert init issues a certificate.
	adminUser = "admin"
	day       = 24 * time.Hour
)

func certCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cert",
		Short: "Create mTLS certificates for nodes and clients",
		Long: `Create certificates for mutual TLS (mTLS) between nodes, and between clients and nodes.

starling cert init creates a certificate authority (CA) in a directory that you pass to each node
with --certs. A node that has the CA key issues and renews its own certificate automatically.`,
		Example: `  starling cert init --cluster shop
  starling cert client app`,
	}
	cmd.AddCommand(certInitCommand(env), certNodeCommand(env), certTokenCommand(env),
		certClientCommand(env), certShowCommand(env))
	return cmd
}

func certInitCommand(env *cmdenv.Env) *cobra.Command {
	var dir, cluster string
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create the CA and the admin certificate for a new cluster",
		Long: `Create the mTLS certificate authority (CA) for a new cluster, and a certificate for the admin user.
starling setup does this for you, and also writes the nodes' settings.

Anyone who has ca.key can impersonate any node or user, so keep the directory off the nodes' machines.
Give each node a directory created by starling cert node instead.`,
		Example: `  starling cert init
  starling cert init --dir certs --cluster shop`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			message := "Created certificates for cluster "
			if authority, err := loadAuthority(dir); err == nil && authority.Cluster() == cluster {
				message = "Certificates already exist for cluster "
			} else if err := initCerts(dir, cluster); err != nil {
				return err
			}
			return showCertInstructions(env, dir, message+cluster+".\n\nKeep the directory "+dir+" on this machine, because it "+
				"has the CA's key. For each other machine, create a certificate with starling cert node NAME. "+
				"A node on this machine can use these settings:\n",
				"--cluster "+cluster+" --certs "+render.ShellQuote([]byte(dir)),
				"\nThen connect as admin: starling status --cert-dir "+render.ShellQuote([]byte(dir)))
		},
	}
	cmd.Flags().StringVar(&dir, "dir", defaultCertDir, "directory to create")
	cmd.Flags().StringVar(&cluster, "cluster", config.Default().Cluster,
		"cluster name; must match the --cluster setting of the nodes")
	return cmd
}

// loadAuthority loads the CA from a directory.
func loadAuthority(dir string) (*identity.Authority, error) {
	cert, err := os.ReadFile(filepath.Join(dir, certs.CACertFile))
	if err != nil {
		return nil, err
	}
	key, err := identity.ReadSecret(filepath.Join(dir, certs.CAKeyFile))
	if err != nil {
		return nil, err
	}
	authority, err := identity.LoadAuthority(cert, key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return authority, nil
}

// initCerts creates a cluster's CA and the admin user's certificate.
func initCerts(dir, cluster string) error {
	now := time.Now()
	ca, err := identity.NewAuthority(cluster, now)
	if err != nil {
		return cmdenv.Usagef("--cluster: %w", err)
	}
	authority, err := identity.LoadAuthority(ca.Cert, ca.Key)
	if err != nil {
		return err
	}
	admin, err := authority.Issue(identity.Name{Cluster: cluster, Kind: identity.User, Name: adminUser},
		nil, now, 365*day)
	if err != nil {
		return err
	}
	return writeCerts(dir, map[string]identity.KeyPair{"ca": ca, adminUser: admin})
}

// issueCertFlags holds the flags of the commands that issue a single certificate.
type issueCertFlags struct {
	caDir, outDir string
	validityDays  int
}

func (f *issueCertFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.caDir, "dir", defaultCertDir, "CA directory created by starling cert init")
	cmd.Flags().StringVar(&f.outDir, "out", "", "directory to create (default: NAME)")
	cmd.Flags().IntVar(&f.validityDays, "days", 365, "validity period of the certificate in days")
}

// issue creates a directory that contains the CA certificate and a new certificate with its key,
// and returns the directory's path. file is the base name of the new .crt and .key files.
func (f *issueCertFlags) issue(env *cmdenv.Env, kind identity.Kind, name, file string, hosts []string) (out string, err error) {
	if f.validityDays < 1 {
		return "", cmdenv.Usagef("invalid --days %d: must be at least 1", f.validityDays)
	}
	authority, err := loadAuthority(f.caDir)
	if err != nil {
		return "", fmt.Errorf("%w; set --dir to the directory created by starling cert init", err)
	}
	ca, err := os.ReadFile(filepath.Join(f.caDir, certs.CACertFile))
	if err != nil {
		return "", err
	}
	pair, err := authority.Issue(identity.Name{Cluster: authority.Cluster(), Kind: kind, Name: name},
		hosts, time.Now(), time.Duration(f.validityDays)*day)
	if err != nil {
		return "", &cmdenv.UsageError{Err: err}
	}
	out = f.outDir
	if out == "" {
		out = name
	}
	if err := writeCerts(out, map[string]identity.KeyPair{"ca": {Cert: ca}, file: pair}); err != nil {
		return "", err
	}
	if kind == identity.User {
		if err := setupcmd.RecordClientCertificate(f.caDir, name, pair.Cert); err != nil {
			env.Notef("Warning: starling setup --renew will not name this certificate: %v", err)
		}
	}
	return out, nil
}

func certNodeCommand(env *cmdenv.Env) *cobra.Command {
	var f issueCertFlags
	var hosts []string
	cmd := &cobra.Command{
		Use:   "node NAME",
		Short: "Issue a node certificate without giving the node the CA key",
		Long: `Create a directory with an mTLS certificate for one node. Use this command for machines that must
not hold the CA key. The certificate is not renewed automatically: before it expires, issue a new
certificate and replace the files. The node reloads the files every 30 seconds.

NAME must match the --name setting of the node. A certificate for '*' is valid for every node.`,
		Example: `  starling cert node n4
  starling cert node n4 --host n4.db.example.com --days 90`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if args[0] == identity.WildcardName && f.outDir == "" {
				return cmdenv.Usagef("--out is required for a wildcard certificate: specify the directory to create")
			}
			out, err := f.issue(env, identity.Node, args[0], "node", hosts)
			if err != nil {
				return err
			}
			return showCertInstructions(env, out, "Created a certificate for node "+args[0]+".\n\nCopy the directory "+
				out+" to the node's machine, and add this setting when you start the node:\n",
				"--certs "+render.ShellQuote([]byte(out)), "")
		},
	}
	f.register(cmd)
	cmd.Flags().StringSliceVar(&hosts, "host", nil, "host names and IP addresses to include in the certificate, "+
		"for clients that verify host names, such as browsers")
	return cmd
}

func certClientCommand(env *cmdenv.Env) *cobra.Command {
	var f issueCertFlags
	cmd := &cobra.Command{
		Use:   "client NAME",
		Short: "Issue a client certificate for a user or service",
		Long: `Create a directory with the files that a user or service needs to connect over mTLS: a client
certificate, its private key and the CA certificate.`,
		Example: `  starling cert client app
  starling get greeting --cert-dir app`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			out, err := f.issue(env, identity.User, args[0], args[0], nil)
			if err != nil {
				return err
			}
			return showCertInstructions(env, out, "Created a certificate for user "+args[0]+".\n\nGo programs load "+
				"the certificate with client.LoadTLS. To use it with starling commands, add this flag:\n",
				"--cert-dir "+render.ShellQuote([]byte(out)), "")
		},
	}
	f.register(cmd)
	return cmd
}

// showCertInstructions explains how to use a new certificate directory. It prints three texts in
// order: before (to stderr), settings (to stdout) and after (to stderr). settings holds the flags
// that the user must pass.
func showCertInstructions(env *cmdenv.Env, dir, before, settings, after string) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(map[string]string{"dir": dir, "settings": settings})
	}
	env.Notef("%s", before)
	fmt.Fprintln(env.Stdout, settings)
	if after != "" {
		env.FlushNotef("%s", after)
	}
	return nil
}

// writeCerts writes certificates and keys to a directory. It never overwrites a file, and on
// failure it removes the files that it has written.
func writeCerts(dir string, pairs map[string]identity.KeyPair) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	var written []string
	write := func(name string, text []byte, mode fs.FileMode) error {
		if text == nil {
			return nil
		}
		path := filepath.Join(dir, name)
		f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%s: %w", path, errCertExists)
		}
		if err != nil {
			return err
		}
		written = append(written, path)
		_, err = f.Write(text)
		return errors.Join(err, f.Sync(), f.Close())
	}
	for name, pair := range pairs {
		if err := errors.Join(write(name+".crt", pair.Cert, 0o644), write(name+".key", pair.Key, 0o600)); err != nil {
			for _, path := range written {
				err = errors.Join(err, os.Remove(path))
			}
			return err
		}
	}
	return nil
}

// errCertExists means that a certificate or key would be overwritten.
var errCertExists = cmdenv.WithExitCode(
	errors.New("file already exists, so nothing was written; choose another directory"), cmdenv.ExitPrecondition)

// expiryWarningPeriod is the minimum remaining validity of a certificate. "starling cert show"
// reports a problem if a certificate expires sooner.
const expiryWarningPeriod = 14 * day

func certShowCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "show [DIR]",
		Short: "List the certificates in a directory and when they expire",
		Long: `List the certificates in a directory, with the identity and expiration time of each. The exit code
is 9 if a certificate expires within 14 days.`,
		Example: `  starling cert show
  starling cert show app`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir := defaultCertDir
			switch byFlag := cmdflag.Changed(cmd, "cert-dir"); {
			case byFlag && len(args) > 0:
				return cmdenv.Usagef("--cert-dir cannot be combined with a DIR argument")
			case byFlag:
				dir = env.CertDir
			case len(args) > 0:
				dir = args[0]
			}
			found, err := readCerts(dir)
			if err != nil {
				return err
			}
			if err := showCerts(env, found); err != nil {
				return err
			}
			for _, c := range found {
				if time.Until(c.Expires) < expiryWarningPeriod {
					env.FlushNotef("%s expires at %s.", c.File, humanize.Time(c.Expires))
					return &cmdenv.SilentError{Code: cmdenv.ExitCheckFailed}
				}
			}
			return nil
		},
	}
}

// certInfo describes a certificate in table and JSON output.
type certInfo struct {
	File    string    `json:"file"`
	Cluster string    `json:"cluster,omitempty"`
	Kind    string    `json:"kind"`
	Name    string    `json:"name"`
	Expires time.Time `json:"expires"`
}

func readCerts(dir string) (found []certInfo, err error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.crt"))
	if err != nil {
		return nil, cmdenv.Usagef("%s: %w", dir, err)
	}
	if len(paths) == 0 {
		return nil, fmt.Errorf("no certificates found in %s: %w", dir, fs.ErrNotExist)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		all, err := identity.ParseCertificates(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		for _, cert := range all {
			c := certInfo{
				File: filepath.Base(path), Kind: "other", Name: cert.Subject.CommonName, Expires: cert.NotAfter,
			}
			if name, err := identity.FromCertificate(cert); err == nil {
				c.Cluster, c.Kind, c.Name = name.Cluster, string(name.Kind), name.Name
			} else if cert.IsCA {
				c.Kind = "ca"
			}
			found = append(found, c)
		}
	}
	return found, nil
}

func showCerts(env *cmdenv.Env, found []certInfo) error {
	switch env.Output {
	case cmdenv.JSON:
		return env.WriteJSON(map[string]any{"certificates": found})
	case cmdenv.Raw:
		for _, c := range found {
			fmt.Fprintln(env.Stdout, c.File, humanize.Time(c.Expires))
		}
		return nil
	}
	t := render.NewTable("FILE", "KIND", "NAME", "CLUSTER", "EXPIRES")
	for _, c := range found {
		cluster := c.Cluster
		if cluster == "" {
			cluster = "-"
		}
		t.Add(c.File, c.Kind, humanize.Printable([]byte(c.Name)), cluster, humanize.Time(c.Expires))
	}
	t.Write(env.Stdout, nil)
	return nil
}
