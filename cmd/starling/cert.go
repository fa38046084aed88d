package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/internal/identity"
	"github.com/starling-db/starling/node/certs"
	"github.com/starling-db/starling/node/config"
)

const (
	defaultCertDir = "certs"
	// adminUser is the user that cert init makes a certificate for.
	adminUser = "admin"
	day       = 24 * time.Hour
)

func (a *app) certCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cert",
		Short: "Make certificates for nodes and clients",
		Long: `Make certificates for nodes and clients. starling cert init makes the directory that nodes need with --certs. A node
signs its own certificate with the key in it, and renews it.`,
		Example: `  starling cert init --cluster shop
  starling cert client app`,
	}
	cmd.AddCommand(a.certInitCommand(), a.certNodeCommand(), a.certTokenCommand(), a.certClientCommand(), a.certShowCommand())
	return cmd
}

func (a *app) certInitCommand() *cobra.Command {
	var dir, cluster string
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Make the certificates of a new cluster",
		Long: `Make the certificates of a new cluster: its CA, and the certificate of the user admin. Copy the directory to each
node, and start it with --certs.

Anybody with ca.key can become any node and any user. To keep it off most machines, give them the directories that
starling cert node makes.`,
		Example: `  starling cert init
  starling cert init --dir certs --cluster shop`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			made := "Made the certificates of cluster "
			if authority, err := authorityIn(dir); err == nil && authority.Cluster() == cluster {
				made = "There are certificates already for cluster "
			} else if err := initCerts(dir, cluster); err != nil {
				return err
			}
			return a.showMadeCerts(dir, made+cluster+".\n\nCopy "+dir+" to each node, and start it with these settings, beside the others:\n",
				"--cluster "+cluster+" --certs "+shellWord([]byte(dir)),
				"\nThen connect as admin: starling status --cert-dir "+shellWord([]byte(dir)))
		},
	}
	cmd.Flags().StringVar(&dir, "dir", defaultCertDir, "directory to make")
	cmd.Flags().StringVar(&cluster, "cluster", config.Default().Cluster, "name of the cluster, as nodes have it with --cluster")
	return cmd
}

// authorityIn is the CA of a directory.
func authorityIn(dir string) (*identity.Authority, error) {
	cert, err := os.ReadFile(filepath.Join(dir, certs.AuthorityCert))
	if err != nil {
		return nil, err
	}
	key, err := identity.ReadSecret(filepath.Join(dir, certs.AuthorityKey))
	if err != nil {
		return nil, err
	}
	authority, err := identity.LoadAuthority(cert, key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return authority, nil
}

// initCerts makes the CA of a cluster, and a first user.
func initCerts(dir, cluster string) error {
	now := time.Now()
	ca, err := identity.NewAuthority(cluster, now)
	if err != nil {
		return misused("--cluster: %w", err)
	}
	authority, err := identity.LoadAuthority(ca.Cert, ca.Key)
	if err != nil {
		return err
	}
	admin, err := authority.Issue(identity.Name{Cluster: cluster, Kind: identity.User, Name: adminUser}, nil, now, 365*day)
	if err != nil {
		return err
	}
	return writeCerts(dir, map[string]identity.Pair{"ca": ca, adminUser: admin})
}

// issueFlags are those of the commands that make one certificate.
type issueFlags struct {
	dir, out string
	days     int
}

func (f *issueFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.dir, "dir", defaultCertDir, "directory that starling cert init has made")
	cmd.Flags().StringVar(&f.out, "out", "", "directory to make (default: NAME)")
	cmd.Flags().IntVar(&f.days, "days", 365, "for how many days the certificate is valid")
}

// issue makes a directory with the CA's certificate and a new one.
func (f *issueFlags) issue(kind identity.Kind, name, file string, hosts []string) (out string, err error) {
	if f.days < 1 {
		return "", misused("--days %d: must be at least 1", f.days)
	}
	authority, err := authorityIn(f.dir)
	if err != nil {
		return "", fmt.Errorf("%w; --dir names the directory that starling cert init has made", err)
	}
	ca, err := os.ReadFile(filepath.Join(f.dir, certs.AuthorityCert))
	if err != nil {
		return "", err
	}
	pair, err := authority.Issue(identity.Name{Cluster: authority.Cluster(), Kind: kind, Name: name}, hosts, time.Now(), time.Duration(f.days)*day)
	if err != nil {
		return "", &usageError{err: err}
	}
	out = f.out
	if out == "" {
		out = name
	}
	return out, writeCerts(out, map[string]identity.Pair{"ca": {Cert: ca}, file: pair})
}

func (a *app) certNodeCommand() *cobra.Command {
	var f issueFlags
	var hosts []string
	cmd := &cobra.Command{
		Use:   "node NAME",
		Short: "Make the certificate of one node, for a machine that must not have the CA's key",
		Long: `Make a directory with the certificate of one node, for a machine that must not have the CA's key. Such a certificate
is not renewed by itself: make a new one in time, and replace the files. The node reads them every half minute.

NAME is that of the node, as it has it with --name. With '*' the certificate serves all nodes.`,
		Example: `  starling cert node n4
  starling cert node n4 --host n4.db.example.com --days 90`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if args[0] == identity.Any && f.out == "" {
				return misused("--out is missing: name the directory to make")
			}
			out, err := f.issue(identity.Node, args[0], "node", hosts)
			if err != nil {
				return err
			}
			return a.showMadeCerts(out, "Made the certificate of node "+args[0]+".\n\nCopy "+out+" to its machine, and start it with this setting, beside the others:\n",
				"--certs "+shellWord([]byte(out)), "")
		},
	}
	f.add(cmd)
	cmd.Flags().StringSliceVar(&hosts, "host", nil, "host names and addresses of the node, for browsers and other programs that go by them")
	return cmd
}

func (a *app) certClientCommand() *cobra.Command {
	var f issueFlags
	cmd := &cobra.Command{
		Use:   "client NAME",
		Short: "Make the certificate of a user or a service",
		Long:  `Make a directory with what a user or a service needs to connect: its certificate, and that of the CA.`,
		Example: `  starling cert client app
  starling get greeting --cert-dir app`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			out, err := f.issue(identity.User, args[0], args[0], nil)
			if err != nil {
				return err
			}
			return a.showMadeCerts(out, "Made the certificate of user "+args[0]+".\n\nCommands connect with it by this setting, and programs in Go by client.LoadTLS:\n",
				"--cert-dir "+shellWord([]byte(out)), "")
		},
	}
	f.add(cmd)
	return cmd
}

// showMadeCerts says what to do with a new directory.
func (a *app) showMadeCerts(dir, before, settings, after string) error {
	if a.output == outputJSON {
		return a.writeJSON(map[string]string{"dir": dir, "settings": settings})
	}
	a.note("%s", before)
	fmt.Fprintln(a.stdout, settings)
	if after != "" {
		a.noteBelow("%s", after)
	}
	return nil
}

// writeCerts writes certificates and keys into a directory, or nothing: files that are there are left alone.
func writeCerts(dir string, pairs map[string]identity.Pair) error {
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

// errCertExists is a certificate or key that would be overwritten.
var errCertExists = errors.New("it is there already, and nothing was written: name another directory")

// expiresSoon is how long before its end a certificate needs attention.
const expiresSoon = 14 * day

func (a *app) certShowCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "show [DIR]",
		Short: "Show whose certificates a directory has, and when they expire",
		Long:  `Show whose certificates a directory has, and when they expire. The exit code is 9 if one expires within 14 days.`,
		Example: `  starling cert show
  starling cert show app`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir := defaultCertDir
			switch byFlag := changed(cmd, "cert-dir"); {
			case byFlag && len(args) > 0:
				return misused("--cert-dir and DIR exclude each other")
			case byFlag:
				dir = a.certDir
			case len(args) > 0:
				dir = args[0]
			}
			found, err := readCerts(dir)
			if err != nil {
				return err
			}
			if err := a.showCerts(found); err != nil {
				return err
			}
			for _, c := range found {
				if time.Until(c.Expires) < expiresSoon {
					a.noteBelow("%s expires at %s.", c.File, rfc3339(c.Expires))
					return &silentError{code: exitProblem}
				}
			}
			return nil
		},
	}
}

// shownCert is a certificate for people and programs.
type shownCert struct {
	File    string    `json:"file"`
	Cluster string    `json:"cluster,omitempty"`
	Kind    string    `json:"kind"`
	Name    string    `json:"name"`
	Expires time.Time `json:"expires"`
}

func readCerts(dir string) (found []shownCert, err error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.crt"))
	if err != nil {
		return nil, misused("%s: %w", dir, err)
	}
	if len(paths) == 0 {
		return nil, fmt.Errorf("%s has no certificate: %w", dir, fs.ErrNotExist)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		all, err := identity.Certificates(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		for _, cert := range all {
			c := shownCert{File: filepath.Base(path), Kind: "other", Name: cert.Subject.CommonName, Expires: cert.NotAfter}
			if name, err := identity.NameOf(cert); err == nil {
				c.Cluster, c.Kind, c.Name = name.Cluster, string(name.Kind), name.Name
			} else if cert.IsCA {
				c.Kind = "ca"
			}
			found = append(found, c)
		}
	}
	return found, nil
}

func (a *app) showCerts(found []shownCert) error {
	switch a.output {
	case outputJSON:
		return a.writeJSON(map[string]any{"certificates": found})
	case outputRaw:
		for _, c := range found {
			fmt.Fprintln(a.stdout, c.File, rfc3339(c.Expires))
		}
		return nil
	}
	t := newTable("FILE", "KIND", "NAME", "CLUSTER", "EXPIRES")
	for _, c := range found {
		cluster := c.Cluster
		if cluster == "" {
			cluster = "-"
		}
		t.add(c.File, c.Kind, printable([]byte(c.Name)), cluster, rfc3339(c.Expires))
	}
	t.write(a.stdout, nil)
	return nil
}
