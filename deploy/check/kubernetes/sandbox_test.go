//go:build linux

package kubernetes_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/starling-db/starling/deploy/check/kubernetes"
	"github.com/starling-db/starling/internal/base/workers"
)

// sandbox models the kubelet for one pod. The pod's only container is a process in a chroot, with a
// new loopback address in place of a network namespace. Restarts after failed probes, resource
// limits and updates of mounted Secrets are not modeled.
type sandbox struct {
	ns  *namespace
	pod *corev1.Pod // as it was scheduled
	ip  string
	// terminate starts the pod's graceful deletion.
	terminate context.CancelFunc

	// ready and terminating are guarded by ns.mu.
	ready, terminating bool

	restarts int32
	started  bool // whether the running container has passed its startup probe
}

// restartDelay replaces the kubelet's exponential backoff, which starts at 10 seconds.
const restartDelay = 3 * time.Second

func (s *sandbox) container() *corev1.Container { return &s.pod.Spec.Containers[0] }

// root is the container's root directory. Its subdirectory data stands for the pod's volume claim,
// and is kept for the next pod with the same name.
func (s *sandbox) root() string { return filepath.Join(s.ns.dir, "pods", s.pod.Name) }

// run manages the pod until it has finished or ctx is done.
func (s *sandbox) run(ctx context.Context) {
	last := corev1.ContainerStateTerminated{ExitCode: 137}
	for ctx.Err() == nil {
		cmd, err := s.start(ctx)
		if err != nil {
			s.reportStatus(corev1.PodPending, waitingState("ContainerCreating", err.Error()), false)
			workers.Sleep(ctx, time.Second)
			continue
		}
		last.ExitCode = int32(s.supervise(ctx, cmd))
		if policy := s.pod.Spec.RestartPolicy; policy == corev1.RestartPolicyNever ||
			policy == corev1.RestartPolicyOnFailure && last.ExitCode == 0 {
			break
		}
		if ctx.Err() == nil {
			s.reportStatus(corev1.PodRunning, waitingState("CrashLoopBackOff", ""), false)
			s.restarts++
			workers.Sleep(ctx, restartDelay)
		}
	}
	phase := corev1.PodFailed
	if last.ExitCode == 0 {
		phase = corev1.PodSucceeded
	}
	s.reportStatus(phase, corev1.ContainerState{Terminated: &last}, false)
	<-ctx.Done()
	err := sharedPlane.api.Pods(s.ns.name).Delete(context.Background(), s.pod.Name, metav1.DeleteOptions{
		GracePeriodSeconds: new(int64(0)), Preconditions: &metav1.Preconditions{UID: &s.pod.UID},
	})
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		s.ns.t.Error(err)
	}
}

func waitingState(reason, message string) corev1.ContainerState {
	return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
}

// start mounts the volumes and starts the container.
func (s *sandbox) start(ctx context.Context) (*exec.Cmd, error) {
	c := s.container()
	binary, ok := s.ns.images[c.Image]
	if !ok {
		return nil, fmt.Errorf("failed to pull image %s", c.Image)
	}
	if s.ns.isStartBlocked(s.pod.Name) {
		return nil, errors.New("the test keeps this pod down")
	}
	if err := s.mount(ctx, binary); err != nil {
		return nil, err
	}
	env, err := kubernetes.Environ(repoRoot, c, kubernetes.Pod{Name: s.pod.Name, IP: s.ip})
	if err != nil {
		return nil, err
	}
	for i := range env { // bind wildcard listeners to the pod's address
		env[i] = strings.Replace(env[i], "_ADDR=:", "_ADDR="+s.ip+":", 1)
	}
	args := slices.Clone(c.Args)
	if len(args) == 0 {
		args = []string{"server"}
	} else if c.Name == "controller" {
		args = append(args, "--http-addr="+s.ip+":7403")
	}
	host, port, _ := net.SplitHostPort(sharedPlane.addr)
	logFile, err := os.OpenFile(s.root()+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	cmd := &exec.Cmd{
		Path: "/starling", Args: append([]string{"/starling"}, args...), Dir: "/", Stdout: logFile, Stderr: logFile,
		Env: append(env, "KUBERNETES_SERVICE_HOST="+host, "KUBERNETES_SERVICE_PORT="+port,
			"AWS_EC2_METADATA_DISABLED=true"),
		SysProcAttr: &syscall.SysProcAttr{
			Chroot: s.root(), Cloneflags: syscall.CLONE_NEWUSER, Pdeathsig: syscall.SIGKILL,
			UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
			GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
		},
	}
	return cmd, errors.Join(cmd.Start(), logFile.Close())
}

// mount recreates the container's file system, except for the data volume.
func (s *sandbox) mount(ctx context.Context, binary string) error {
	old, _ := filepath.Glob(s.root() + "/*")
	for _, path := range slices.DeleteFunc(old, func(path string) bool { return path == s.root()+"/data" }) {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	files := map[string][]byte{"/etc/nsswitch.conf": []byte("hosts: files\n")}
	for _, m := range s.container().VolumeMounts {
		i := slices.IndexFunc(s.pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == m.Name })
		contents, err := s.volumeFiles(ctx, s.pod.Spec.Volumes[i])
		if err = errors.Join(err, os.MkdirAll(s.root()+m.MountPath, 0o700)); err != nil {
			return err
		}
		for name, text := range contents {
			files[m.MountPath+"/"+name] = text
		}
	}
	for name, text := range files {
		path := s.root() + name
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, text, 0o440)); err != nil {
			return err
		}
	}
	return errors.Join(os.Link(binary, s.root()+"/starling"), s.ns.writeHosts())
}

func (s *sandbox) volumeFiles(ctx context.Context, v corev1.Volume) (map[string][]byte, error) {
	switch {
	case v.Secret != nil:
		secret, err := sharedPlane.api.Secrets(s.ns.name).Get(ctx, v.Secret.SecretName, metav1.GetOptions{})
		if apierrors.IsNotFound(err) && v.Secret.Optional != nil && *v.Secret.Optional {
			return nil, nil
		}
		return secret.Data, err
	case v.Projected != nil: // added by the ServiceAccount admission plugin
		token, err := sharedPlane.api.ServiceAccounts(s.ns.name).CreateToken(ctx, s.pod.Spec.ServiceAccountName,
			&authv1.TokenRequest{}, metav1.CreateOptions{})
		ca, caErr := os.ReadFile(sharedPlane.path("apiserver.crt"))
		return map[string][]byte{"token": []byte(token.Status.Token), "ca.crt": ca, "namespace": []byte(s.ns.name)},
			errors.Join(err, caErr)
	}
	return nil, nil
}

// supervise probes a running container until it exits, and returns its exit code. When ctx is done,
// it stops the container within the grace period.
func (s *sandbox) supervise(ctx context.Context, cmd *exec.Cmd) int {
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Now()}}
	probe := s.container().ReadinessProbe
	s.started = s.container().StartupProbe == nil
	defer func() { s.started = false }()
	s.reportStatus(corev1.PodRunning, running, probe == nil)
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // ProcessState has the result
		close(exited)
	}()
	var next, kill <-chan time.Time
	if probe != nil {
		next = time.After(time.Duration(probe.InitialDelaySeconds) * time.Second)
	}
	for failures, ready, deleted := int32(0), false, ctx.Done(); ; {
		select {
		case <-exited:
			return cmd.ProcessState.ExitCode() & 0xff
		case <-deleted:
			_ = cmd.Process.Signal(syscall.SIGTERM) // fails only if the process has exited
			deleted, kill = nil, time.After(time.Duration(*s.pod.Spec.TerminationGracePeriodSeconds)*time.Second)
		case <-kill:
			s.ns.t.Errorf("pod %s did not stop within its grace period", s.pod.Name)
			_ = cmd.Process.Kill()
		case <-next:
			if !s.started && s.probe(s.container().StartupProbe) {
				s.started = true
				s.reportStatus(corev1.PodRunning, running, false)
			}
			if failures++; s.started && s.probe(probe) {
				failures = 0
			}
			if now := failures == 0 || ready && failures < probe.FailureThreshold; now != ready {
				ready = now
				s.reportStatus(corev1.PodRunning, running, ready)
			}
			next = time.After(time.Duration(probe.PeriodSeconds) * time.Second)
		}
	}
}

func (s *sandbox) probe(p *corev1.Probe) bool {
	port := p.HTTPGet.Port.IntVal
	for _, named := range s.container().Ports {
		if named.Name == p.HTTPGet.Port.StrVal {
			port = named.ContainerPort
		}
	}
	prober := http.Client{
		Timeout:   time.Duration(p.TimeoutSeconds) * time.Second,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true},
	}
	resp, err := prober.Get(fmt.Sprintf("%s://%s:%d%s", p.HTTPGet.Scheme, s.ip, port, p.HTTPGet.Path))
	return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}

// reportStatus updates the pod's status in the API server.
func (s *sandbox) reportStatus(phase corev1.PodPhase, state corev1.ContainerState, ready bool) {
	s.ns.update(func() { s.ready = ready })
	if phase == corev1.PodPending && s.restarts > 0 {
		phase = corev1.PodRunning
	}
	condition := corev1.PodCondition{Type: corev1.PodReady, Status: "False", LastTransitionTime: metav1.Now()}
	if ready {
		condition.Status = "True"
	}
	for pods := sharedPlane.api.Pods(s.ns.name); ; {
		p, err := pods.Get(context.Background(), s.pod.Name, metav1.GetOptions{})
		if err == nil && p.UID == s.pod.UID {
			p.Status.Phase, p.Status.PodIP, p.Status.PodIPs = phase, s.ip, []corev1.PodIP{{IP: s.ip}}
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: "True"}, condition}
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{
				Name: s.container().Name, Image: s.container().Image, State: state, Ready: ready, RestartCount: s.restarts,
				Started: &s.started,
			}}
			_, err = pods.UpdateStatus(context.Background(), p, metav1.UpdateOptions{})
		}
		if !apierrors.IsConflict(err) {
			if err != nil && !apierrors.IsNotFound(err) {
				s.ns.t.Error(err)
			}
			return
		}
	}
}
