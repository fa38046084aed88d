package setupcmd

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// request holds the flags of one run without --finish.
type request struct {
	nodes, spares, forget []string

	archive                                           string
	archiveIsShared                                   bool
	credentialsFile, credentialsSource, archiveCAFile string

	encrypt *bool // nil if the flag was not given
	renew   bool

	settings, hosts []string
	rotate          string
}

// hasAccess reports whether the request has an option for S3.
func (r request) hasAccess() bool { return r.credentialsFile+r.credentialsSource+r.archiveCAFile != "" }

// applyTo returns the plan that results from the request. old is the zero plan in the first run, in which the
// cluster gets the name of the directory.
func (r request) applyTo(old plan, dirName string) (p plan, err error) {
	if p = old; old.Version == 0 {
		if err := r.checkFirstRun(dirName); err != nil {
			return p, err
		}
		p.Version, p.Cluster = planVersion, dirName
	}
	var named []machine
	for i, texts := range [][]string{r.nodes, r.spares} {
		for _, text := range texts {
			m, err := parseMachine(text, i == 1)
			if err != nil {
				return p, err
			}
			named = append(named, m)
		}
	}
	if p, err = p.withMachines(named, r.forget); err != nil {
		return p, err
	}
	if r.encrypt != nil {
		if old.Encrypt && !*r.encrypt {
			return p, errors.New("--encrypt=false: the nodes have a data key, and a node cannot decrypt its directory")
		}
		p.Encrypt = *r.encrypt
	}
	if p.Archive, err = r.applyToArchive(old.Archive); err != nil {
		return p, err
	}
	return r.applyChanges(old, p)
}

// applyChanges applies --host, --rotate and --set.
func (r request) applyChanges(old, p plan) (_ plan, err error) {
	for _, text := range r.hosts {
		host, err := parseHost(text)
		if err != nil {
			return p, fmt.Errorf("--host %q: %w", text, err)
		}
		if !slices.Contains(p.Hosts, host) {
			p.Hosts = append(slices.Clone(p.Hosts), host)
		}
	}
	if r.rotate != "" {
		if p, err = p.withRotation(r.rotate, old); err != nil {
			return p, err
		}
	}
	if p, err = p.withSettings(r.settings); err != nil {
		return p, err
	}
	if p.Settings["partitions"] != old.Settings["partitions"] && !r.startsCluster(old, p) {
		return p, errors.New("--set: partitions applies only to a new cluster")
	}
	return p, nil
}

// startsCluster reports whether the machines of p are to form a new cluster.
func (r request) startsCluster(old, p plan) bool {
	return p.isNewCluster(old) || slices.Contains(r.forget, everyMachine)
}

func (r request) checkFirstRun(dirName string) error {
	switch err := identity.ValidateUserName(dirName); {
	case r.renew || len(r.forget) > 0 || r.rotate != "":
		return errors.New("--renew, --rotate and --forget need the directory of an earlier run, but this one has no admin/" + planFile)
	case len(r.nodes) == 0:
		return errors.New("--nodes is required for a new cluster, as in --nodes db1=10.0.0.1,db2=10.0.0.2,db3=10.0.0.3")
	case r.archive == "":
		return errors.New("--archive is required: pass s3://BUCKET/PREFIX or a directory that all machines share, " +
			"or none for a cluster without backups")
	case err != nil:
		return fmt.Errorf("the cluster gets the name of the directory, but the %w", err)
	}
	return nil
}

func (r request) applyToArchive(old archivePlan) (archivePlan, error) {
	a := archivePlan{
		Location: strings.TrimPrefix(r.archive, "file://"), CredentialsSource: r.credentialsSource,
		HasCredentials: r.credentialsFile != "", HasCA: r.archiveCAFile != "",
	}
	hasAccess := r.hasAccess()
	if r.archive == "" {
		a.Location = old.Location
	}
	// New credentials or a new key leave the rest of the access as it is.
	if a.isS3() && (r.archive == "" || r.rotate == rotateArchiveKey) {
		if a.HasCA = a.HasCA || old.HasCA; !a.HasCredentials && a.CredentialsSource == "" {
			a.HasCredentials, a.CredentialsSource = old.HasCredentials, old.CredentialsSource
		}
	}
	switch {
	case r.archive == "" && r.archiveIsShared:
		return a, errors.New("--shared-archive requires --archive")
	case hasAccess && !a.isS3():
		return a, errors.New("--credentials, --credentials-source and --archive-ca require an s3:// location in --archive")
	case r.archiveIsShared && !a.isDirectory():
		return a, errors.New("--shared-archive requires a directory in --archive")
	case humanize.Printable([]byte(a.Location)) != a.Location:
		return a, errors.New("--archive contains a character that is not printable")
	case a.isDirectory() && !path.IsAbs(a.Location):
		return a, errors.New("--archive must be s3://BUCKET/PREFIX, an absolute path or none")
	case a.isDirectory():
		a.Location = path.Clean(a.Location)
	}
	if a.Location == old.Location && !hasAccess { // a repetition need not name the credentials again
		return old, nil
	}
	if a.isDirectory() && !r.archiveIsShared {
		return a, fmt.Errorf("--archive %s is a local path, so each machine would have its own part of the backups; "+
			"if all machines and this one mount the same file system there, add --shared-archive", a.Location)
	}
	return a, nil
}

// storeOptions returns the access to the archive from this machine.
func (d directory) storeOptions(a archivePlan) store.Options {
	o := store.Options{CredentialsSource: a.CredentialsSource}
	if a.HasCredentials {
		o.CredentialsFile = d.path(adminDir, credentialsFile)
	}
	if a.HasCA {
		o.CAFile = d.path(adminDir, archiveCAFile)
	}
	return o
}
