package setupcmd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/security/identity"
)

// RecordClientCertificate keeps a copy of a user's latest certificate if caDir is the admin directory of setup, so that
// a renewal and a rotation of the CA can name it. user must be a valid user name.
func RecordClientCertificate(caDir, user string, cert []byte) error {
	if _, err := os.Stat(filepath.Join(caDir, planFile)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := os.MkdirAll(filepath.Join(caDir, clientsDir), 0o700); err != nil {
		return err
	}
	return writeFile(filepath.Join(caDir, clientsDir, user+".crt"), cert, publicMode)
}

// clientCertificate is a record of RecordClientCertificate.
type clientCertificate struct {
	user    string
	expires time.Time
	// isCurrent is true if the CA that now issues certificates has signed it.
	isCurrent bool
}

func (i *issuer) clientCertificates() (all []clientCertificate, _ error) {
	entries, err := os.ReadDir(i.dir.path(adminDir, clientsDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		user, ok := strings.CutSuffix(e.Name(), ".crt")
		if !ok || identity.ValidateUserName(user) != nil {
			continue
		}
		chain, err := readCertificates(i.dir.path(adminDir, clientsDir, e.Name()))
		if err != nil {
			return nil, err
		}
		all = append(all, clientCertificate{user, chain[0].NotAfter, i.authority.HasSigned(chain[0])})
	}
	return all, nil
}

// reissueCommands returns the commands that give the users new certificates, each in a new directory.
func (d directory) reissueCommands(clients []clientCertificate, now time.Time) (commands []string) {
	for _, c := range clients {
		user, out := shellquote.Word(c.user), shellquote.Word(c.user+"-"+now.UTC().Format("20060102-150405"))
		if user[0] == '-' {
			user = "-- " + user
		}
		commands = append(commands, "starling cert client --dir "+d.word(adminDir)+" --out="+out+" "+user+
			"   # the present one expires on "+c.expires.UTC().Format(time.DateOnly))
	}
	return commands
}
