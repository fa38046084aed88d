package kubernetes_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/starling-db/starling/deploy/check/kubernetes"
	"github.com/starling-db/starling/internal/spawn"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/test/proctest"
)

// set runs the StatefulSet of the manifests: its pods are processes, each with a loopback address in place of the pod's. It follows the rules that
// Kubernetes has: all pods that are to come or go do so side by side (podManagementPolicy: Parallel), a container that ends is started again, an update
// replaces the last pod first, and the next one when that is ready. Volumes stay.
type set struct {
	t           *testing.T
	spec        *appsv1.StatefulSet
	dir, binary string
	dns         *strings.Replacer
	pods        []*container
}

// container is that of a pod, until somebody deletes the pod.
type container struct {
	*spawn.Process
	ip     string
	delete context.CancelFunc
	gone   chan struct{}
}

// mostPods bounds the names that the set's DNS knows.
const mostPods = 9

func newSet(t *testing.T) *set {
	t.Helper()
	s := &set{t: t, spec: decoded(t)["StatefulSet starling"].(*appsv1.StatefulSet), dir: t.TempDir()}
	s.binary = filepath.Join(s.dir, "starling")
	if err := proctest.Build(root, "cmd/starling", s.binary); err != nil {
		t.Fatal(err)
	}
	var names []string
	for i := range mostPods {
		names = append(names, s.pod(i).Name+"."+s.spec.Spec.ServiceName, s.pod(i).IP)
	}
	s.dns = strings.NewReplacer(names...)
	t.Cleanup(func() {
		if t.Failed() {
			for _, c := range s.pods {
				t.Logf("%s:\n%s", c.Name, c.Tail(20))
			}
		}
		s.scale(0)
	})
	return s
}

func (s *set) pod(i int) kubernetes.Pod {
	return kubernetes.Pod{Name: fmt.Sprintf("%s-%d", s.spec.Name, i), IP: fmt.Sprintf("127.77.0.%d", i+1)}
}

// start makes a pod. Its volume may be one that is there.
func (s *set) start(i int) *container {
	p := s.pod(i)
	env := append(spawn.ServerEnviron(), "STARLING_DIR="+filepath.Join(s.dir, p.Name))
	for _, v := range environ(s.t, s.spec, p) {
		name, value, _ := strings.Cut(s.dns.Replace(v), "=")
		if strings.HasPrefix(value, ":") { // all addresses of the pod
			value = p.IP + value
		}
		if name != "STARLING_DIR" {
			env = append(env, name+"="+value)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	c := &container{ip: p.IP, delete: cancel, gone: make(chan struct{}), Process: &spawn.Process{
		Name: p.Name, Binary: s.binary, Args: []string{"server"}, Env: env, LogFile: filepath.Join(s.dir, p.Name+".log"),
	}}
	go s.keep(ctx, c)
	return c
}

// keep is the kubelet: it starts the container again whenever it ends, until the pod is deleted.
func (s *set) keep(ctx context.Context, c *container) {
	defer close(c.gone)
	grace := time.Duration(*s.spec.Spec.Template.Spec.TerminationGracePeriodSeconds) * time.Second
	for ctx.Err() == nil {
		starts := strings.Count(c.ReadLog(), "starting node")
		if err := c.Start(); err != nil {
			s.t.Error(err)
			return
		}
		// SIGTERM kills a process that has not installed its signal handler yet. The handler is in
		// place before the first log line.
		for began := time.Now(); c.Running() && strings.Count(c.ReadLog(), "starting node") == starts; {
			if time.Since(began) > time.Minute {
				s.t.Errorf("%s did not log its start within a minute:\n%s", c.Name, c.Tail(10))
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
		select {
		case <-c.Exited():
			if code, err := c.Wait(time.Second); code != 0 || err != nil {
				s.t.Errorf("%s has crashed with exit code %d, %v:\n%s", c.Name, code, err, c.Tail(10))
			}
			workers.Sleep(ctx, time.Second)
		case <-ctx.Done():
			if err := c.Stop(grace); err != nil {
				s.t.Error(err)
			}
		}
	}
}

// scale is what the controller does when the number of replicas has changed.
func (s *set) scale(replicas int) {
	for len(s.pods) < replicas {
		s.pods = append(s.pods, s.start(len(s.pods)))
	}
	for _, c := range s.pods[replicas:] {
		c.delete()
	}
	for _, c := range s.pods[replicas:] {
		<-c.gone
	}
	s.pods = s.pods[:replicas]
}

// update is what it does when the template has changed.
func (s *set) update() {
	for i := len(s.pods) - 1; i >= 0; i-- {
		s.pods[i].delete()
		<-s.pods[i].gone
		s.pods[i] = s.start(i)
		s.probe(s.pods[i])
	}
}

func (s *set) probe(c *container) {
	s.t.Helper()
	awaitOK(s.t, "http://"+c.ip+":7403"+s.spec.Spec.Template.Spec.Containers[0].ReadinessProbe.HTTPGet.Path)
}

func (s *set) awaitReady() {
	s.t.Helper()
	for _, c := range s.pods {
		s.probe(c)
	}
}

// addrs are where the Service for clients leads.
func (s *set) addrs() (addrs []string) {
	for i := range int(*s.spec.Spec.Replicas) {
		addrs = append(addrs, s.pod(i).IP+":7400")
	}
	return addrs
}

// command is a command line in a pod of its own, such as that of a Job.
func (s *set) command(args ...string) *spawn.Process {
	return &spawn.Process{
		Name: "starling " + strings.Join(args, " "), Binary: s.binary, Args: args, LogFile: filepath.Join(s.dir, fmt.Sprintf("job-%d.log", time.Now().UnixNano())),
		Env: append(spawn.ServerEnviron(), "STARLING_ADDR="+strings.Join(s.addrs(), ",")),
	}
}

// run waits for the end of a Job, which must succeed.
func (s *set) run(job *spawn.Process) {
	s.t.Helper()
	if err := job.Start(); err != nil {
		s.t.Fatal(err)
	}
	defer job.Kill()
	code, err := job.Wait(4 * time.Minute)
	if s.t.Logf("%s: exit %d\n%s", job.Name, code, job.Tail(20)); code != 0 || err != nil {
		s.t.Fatalf("%s: exit %d, %v", job.Name, code, err)
	}
}
