package setupcmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/security/certs"
)

// transferDir is where the instructions put a machine's files on their way, in the operator's home directory.
const transferDir = "starling-setup"

const timers = "starling-prune.timer starling-verify.timer"

// timerMachine returns the machine on which the instructions enable the timers.
func (p plan) timerMachine() machine { return p.nodes()[0] }

func (p plan) founders() []string {
	return names(slices.DeleteFunc(p.nodes(), func(m machine) bool { return !m.Founder }))
}

// isNewCluster reports whether p has a founder that old lacks. The machines of both plans then need their files again.
func (p plan) isNewCluster(old plan) bool {
	return slices.ContainsFunc(p.founders(), func(name string) bool { return !slices.Contains(old.founders(), name) })
}

// printStep prints a sentence, and the commands that carry it out.
func (d directory) printStep(sentence string, commands ...string) {
	fmt.Fprintf(d.env.Stdout, "\n%s\n", sentence)
	for _, command := range commands {
		fmt.Fprintf(d.env.Stdout, "  %s\n", command)
	}
}

// instructions says what a run that changed the plan from old to p leaves for the operator to do.
type instructions struct {
	directory
	old, p  plan
	r       request
	certs   *issuer
	clients []clientCertificate
}

func (in instructions) print() {
	in.printSummary()
	old, p, added := in.old, in.p, in.added()
	hasNewTimers := p.Archive.isOn() && (slices.Contains(added, p.timerMachine()) || !old.Archive.isOn() ||
		old.timerMachine().Name != p.timerMachine().Name)
	needsUpdate := !in.r.startsCluster(old, p) && (p.changesSettings(old) || in.r.asksForUpdate(len(added) == len(p.Machines)))
	if len(added) > 0 {
		in.printInstallation(added)
	}
	if p.Archive.isDirectory() && (hasNewTimers || old.Archive != p.Archive || in.r.archive != "") {
		in.printStep("On "+p.timerMachine().Name+" only, give the service the archive:",
			"sudo chown -R starling: "+shellquote.Word(p.Archive.Location))
	}
	if hasNewTimers {
		in.printStep("On "+p.timerMachine().Name+" only, schedule the pruning and verification of the archive:",
			"sudo systemctl enable --now "+timers)
	}
	if needsUpdate {
		in.printPreparations()
		in.printStep("Update the machines from here. The script uses ssh and sudo, restarts one node at a time if necessary, "+
			"and checks the result:", "sh "+in.word(adminDir, updateScript))
	} else {
		in.printStep("Then complete the cluster from here:", in.command("--finish"))
	}
	in.printClientSteps()
	for _, note := range in.notes(old, p) {
		in.printStep(note)
	}
}

// asksForUpdate is false for a request that only names or forgets machines, or that may repeat the first run.
func (r request) asksForUpdate(namesAll bool) bool {
	hasOptions := r.hasAccess() || r.archive != "" || r.encrypt != nil || len(r.settings)+len(r.hosts) > 0
	return r.renew || r.rotate != "" || hasOptions && !namesAll || len(r.nodes)+len(r.spares)+len(r.forget) == 0
}

func (in instructions) printSummary() {
	expiry := "The first certificate expires on " + in.certs.firstExpiry.UTC().Format(time.DateOnly) + "; before then"
	if in.certs.firstExpiry.Before(in.certs.now) {
		expiry = "A certificate has expired; before you copy any files"
	}
	fmt.Fprintf(in.env.Stdout, "%s has the files for %s. %s, run %s.\n",
		in.word(), strings.Join(names(in.p.Machines), ", "), expiry, in.command("--renew"))
	for _, name := range slices.Sorted(maps.Keys(in.p.Rotations)) {
		kind, phase := rotationKinds[name], in.p.Rotations[name].Phase
		in.printStep(fmt.Sprintf("The rotation of %s is in phase %d of %d, in which %s.", kind.title, phase, len(kind.phases), kind.phases[phase-1]))
	}
}

// added returns the machines that the request names, which get the steps for a first installation.
func (in instructions) added() []machine {
	return slices.DeleteFunc(slices.Clone(in.p.Machines), func(m machine) bool {
		return !in.r.startsCluster(in.old, in.p) && !slices.ContainsFunc(slices.Concat(in.r.nodes, in.r.spares), func(text string) bool {
			return strings.HasPrefix(strings.TrimSpace(text), m.Name+"=")
		})
	})
}

func (in instructions) printInstallation(machines []machine) {
	var commands []string
	for _, m := range machines {
		commands = append(commands, "scp -rp "+in.word(m.Name)+" "+shellquote.Word(m.addr(transferDir)))
	}
	// scp would copy into an existing directory, and the next step would then install the earlier files.
	in.printStep("Copy each machine's directory. If an earlier copy has left "+transferDir+" there, remove that first:", commands...)
	if in.p.Encrypt && !in.p.shipsDataKey() {
		in.printOwnDataKey()
	}
	in.printStep("On each of these machines, install the package, and then run:",
		"sudo sh "+transferDir+"/"+installScript+" && rm -r "+transferDir)
}

func (in instructions) printOwnDataKey() {
	files := in.word(adminDir, dataKeyFile) + " at " + in.p.dataKeyPath()
	if in.p.hasPreviousDataKey() {
		files += ", and " + in.word(adminDir, previousDataKeyFile) + " at " + in.p.dataKeyPath() + previousSuffix
	}
	in.printStep("First make sure that each machine's service finds " + files + ".")
}

// printPreparations prints the steps that must precede the update of the machines.
func (in instructions) printPreparations() {
	old, p := in.old, in.p
	if old.Archive.isOn() && !p.Archive.isOn() {
		in.printStep("First disable backups, or the nodes will keep trying to archive their changes:",
			". "+in.word(adminDir, shellFile), "starling backup disable")
		in.printStep("On "+old.timerMachine().Name+" only, stop the timers:", "sudo systemctl disable --now "+timers)
	}
	if p.Encrypt && !old.Encrypt {
		in.printStep("A node does not serve while it encrypts its files. If that may take longer than the delay of self-healing, " +
			"first run starling cluster self-healing suspend 12h.")
	}
	if p.Encrypt && !p.shipsDataKey() && (p.hasPreviousDataKey() || old.dataKeyPath() != p.dataKeyPath()) {
		in.printOwnDataKey()
	}
	if !p.shipsDataKey() && p.Rotations[rotateDataKey].Phase == 2 {
		in.printStep("After the update, remove " + p.dataKeyPath() + previousSuffix + " from each machine.")
	}
	switch p.Rotations[rotateCA].Phase {
	case 2:
		in.printStep("Warning: a client that lacks the present " + in.word(adminDir, certs.CACertFile) + " cannot connect after this update.")
	case 3:
		in.printStep("Warning: a client whose certificate is from the old CA cannot connect after this update.")
		if outdated := in.outdatedClients(); len(outdated) > 0 {
			in.printStep("First issue new certificates, and give them to the applications:", in.reissueCommands(outdated, in.certs.now)...)
		}
	}
}

func (in instructions) outdatedClients() []clientCertificate {
	return slices.DeleteFunc(slices.Clone(in.clients), func(c clientCertificate) bool { return c.isCurrent })
}

// printClientSteps prints what the applications need after the update.
func (in instructions) printClientSteps() {
	const unlisted = "Setup knows only the client certificates that starling cert client has issued from this directory after release 0.8."
	switch phase := in.p.Rotations[rotateCA].Phase; {
	case phase == 1:
		in.printStep("Before the next phase, give every client, proxy and Prometheus the new " + in.word(adminDir, certs.CACertFile) +
			", which has both CAs.")
	case phase == 2 && len(in.outdatedClients()) > 0:
		in.printStep("Before the next phase, issue new certificates, and give them to the applications:",
			in.reissueCommands(in.outdatedClients(), in.certs.now)...)
		in.printStep(unlisted + " Replace any others too.")
	case phase == 2:
		in.printStep("Before the next phase, replace every client certificate that the old CA has signed. " + unlisted)
	case in.r.renew && len(in.clients) > 0:
		in.printStep("These client certificates were not renewed. Issue new ones, and give them to the applications:",
			in.reissueCommands(in.clients, in.certs.now)...)
		in.printStep(unlisted)
	case in.r.renew:
		in.printStep("No client certificate was renewed, except that of admin. " + unlisted)
	}
}

// hiddenDirs lists the directories that the package's unit hides from the service.
var hiddenDirs = []string{"/home", "/root", "/run/user", "/tmp", "/var/tmp"}

// notes returns what the operator should know about the plan before relying on it.
func (d directory) notes(old, p plan) (notes []string) {
	if slices.Equal(old.Machines, p.Machines) && len(p.founders()) < p.BootstrapExpect {
		notes = append(notes, "Note: these machines can join the running cluster, but cannot form a new one. If all nodes are lost, run "+
			d.command("--forget '*' --nodes ... --spares ...")+".")
	}
	if p.Machines[0].Zone == "" && p.isNewCluster(old) {
		notes = append(notes, "Note: all machines share one zone. If they are in different racks or availability zones, "+
			"name those, as in db1=10.0.0.1@rack1.")
	}
	if unprotected := p.unprotected(); len(unprotected) > 0 {
		notes = append(notes, "Note: no spare protects "+strings.Join(names(unprotected), ", ")+", so self-healing stays off. "+
			"To add one, run "+d.spareCommand(unprotected[0])+".")
	}
	isKept := func(name string) bool { return slices.Contains(names(p.Machines), name) }
	if forgotten := slices.DeleteFunc(names(old.Machines), isKept); len(forgotten) > 0 {
		notes = append(notes, "Note: setup has forgotten "+strings.Join(forgotten, ", ")+", but removes no member from the cluster. "+
			"A machine's certificate stays valid until you rotate the CA.")
	}
	if p.shipsDataKey() && (!old.Encrypt || !slices.Equal(old.Machines, p.Machines)) {
		notes = append(notes, "Note: the data key protects nothing while it is on the same disk as the data. Move "+
			configDir+"/"+dataKeyFile+" as described in docs/operate/encryption.md#with-the-linux-packages.")
	}
	if p.hasPreviousDataKey() {
		notes = append(notes, "Note: a leaked data key still opens the present nodes' disks. After a leak, also replace every node.")
	}
	if _, ok := p.Rotations[rotateArchiveKey]; ok {
		former := p.FormerArchives[len(p.FormerArchives)-1]
		notes = append(notes, "Note: earlier times stay in "+former.Location+", which needs the key "+d.word(adminDir, former.KeyFile)+
			" and is no longer pruned. Times between the first restart and the end of the next full backup cannot be restored.")
	}
	return append(notes, p.Archive.notes()...)
}

func (a archivePlan) notes() (notes []string) {
	switch {
	case !a.isOn():
		return []string{"Warning: the cluster has no backups, so data that is deleted or overwritten by mistake is lost."}
	case a.isDirectory():
		notes = append(notes, "Note: the user starling must have the same numeric ID on all machines, to share the archive.")
	case !a.HasCredentials && (a.CredentialsSource == "" || a.CredentialsSource == store.SourceStatic):
		notes = append(notes, "Warning: the nodes and the timers will look for AWS_ACCESS_KEY_ID in their own environment, "+
			"which the package does not set. To give them credentials, repeat this command with --credentials or --credentials-source.")
	}
	for _, dir := range hiddenDirs {
		if strings.HasPrefix(a.Location+"/", dir+"/") {
			notes = append(notes, "Warning: the package's service cannot see "+dir+". Mount the archive elsewhere, such as in /mnt.")
		}
	}
	return notes
}

// spareCommand returns the command that adds a spare to the zone of m.
func (d directory) spareCommand(m machine) string {
	return d.command("--spares " + machine{Name: "NAME", Host: "HOST", Zone: m.Zone}.String())
}
