package release

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/netns"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// An image is an unpacked image with its configuration.
type image struct {
	root         string
	Architecture string
	Config       struct {
		User, WorkingDir     string
		Env, Entrypoint, Cmd []string
	}
}

// unpack reads the layers as OCI's layout, and the configuration as an archive of Docker.
func unpack(s shell, arch string) image {
	needRoot(s.T)
	file := artifact(s.T, "*-"+arch+".oci.tar")
	s.run("mkdir oci; tar -xf " + file + ` -C oci; umoci unpack --image "oci:$(umoci list --layout oci)" bundle; rm -r oci`)
	i := image{root: filepath.Join(s.dir, "bundle/rootfs")}
	s.decode("skopeo inspect --config docker-archive:"+file, &i)
	require.Equal(s, arch, i.Architecture)
	return i
}

func (s shell) decode(script string, into any) {
	s.Helper()
	require.NoError(s, json.Unmarshal([]byte(s.run(script)), into))
}

// A cluster does the work of a container engine for three members, each on a host of its own.
type cluster struct {
	shell
	*netns.Network
	image image
}

func newCluster(s shell, names []string) *cluster {
	network, err := netns.New(netip.MustParsePrefix("10.0.0.0/24"), len(names))
	if errors.Is(err, netns.ErrUnavailable) {
		testenv.Missing(s, "%v", err)
	}
	require.NoError(s, err)
	s.Cleanup(func() { network.Close() })
	c := &cluster{s, network, unpack(s, runtime.GOARCH)}
	hosts := "127.0.0.1 localhost\n"
	for i, name := range names {
		hosts += fmt.Sprintf("%v %s\n", network.Host(i).Addr, name)
	}
	require.NoError(s, os.WriteFile(c.image.root+"/etc/hosts", []byte(hosts), 0o644))
	return c
}

// container returns a shell in the image's read-only root. mounts has folders of the test by their
// paths in the container.
func (c *cluster) container(host int, user string, mounts map[string]string, dir string) shell {
	s := shell{T: c.T, host: c.Host(host), env: c.image.Config.Env}
	s.wrapper = []string{"bwrap", "--unshare-pid", "--as-pid-1", "--unshare-ipc", "--ro-bind", c.image.root, "/", "--proc", "/proc", "--dev", "/dev", "--chmod", "1777", "/dev/shm"}
	for path, source := range mounts {
		require.NoError(c, os.MkdirAll(c.image.root+path, 0o755))
		s.wrapper = append(s.wrapper, "--bind", filepath.Join(c.dir, source), path)
	}
	s.wrapper = append(s.wrapper, "--chdir", cmp.Or(dir, c.image.Config.WorkingDir), "chroot", "--skip-chdir", "--userspec", cmp.Or(user, c.image.Config.User), "/")
	return s
}

// complete runs a container that ends by itself.
func (s shell) complete(args ...string) {
	p := process.Launch(s, s.host, s.command(args...))
	require.Zero(s, p.Wait(s, testenv.Timeout), p.Stderr())
}

// use starts the members, runs the README's commands in the first one, and finds their table after
// a restart of all members.
func (c *cluster) use(start func() (first shell, members []sandbox), commands string) {
	commands = regexp.MustCompile(`docker compose exec (-T )?node0 |kubectl --namespace ledgerd exec ledgerd-0 -- `).ReplaceAllString(commands, "")
	stop := func(members []sandbox) {
		for _, m := range members {
			require.NoError(c, syscall.Kill(m.pid, syscall.SIGTERM))
		}
		for _, m := range members {
			require.Zero(c, m.Wait(c, testenv.Timeout), m.Stderr())
		}
	}
	first, members := start()
	first.await("ledgerd clients list --home node")
	first.run(commands + "\necho $TOKEN > token")
	stop(members)
	first, members = start()
	query := strings.Replace(commands[strings.Index(commands, "psql "):], "CREATE TABLE notes (note text)", "TABLE notes", 1)
	require.Contains(c, first.await("TOKEN=$(cat token); "+query), "(0 rows)")
	stop(members)
}

// TestCompose runs the services as `docker compose config` describes them.
func TestCompose(t *testing.T) {
	s := newShell(t, "docker-compose", "bwrap", "umoci", "skopeo")
	const config = `docker-compose --file "$REPO/deploy/compose/compose.yaml" config --format json`
	s.refuses(config, "set LEDGERD_IMAGE")
	var project struct {
		Services map[string]struct {
			User              string
			WorkingDir        string `json:"working_dir"`
			Entrypoint, Tmpfs []string
			Volumes           []struct{ Source, Target string }
			Healthcheck       struct{ Test []string }
		}
	}
	s.with("LEDGERD_IMAGE=ledgerd").decode(config+` | sed 's/\$\$/$/g'`, &project) // the output escapes dollars again
	names := []string{"node0", "node1", "node2"}
	require.Len(t, project.Services, len(names)+1)
	c := newCluster(s, names)
	service := func(host int, name string) shell {
		mounts := map[string]string{}
		for _, v := range project.Services[name].Volumes {
			mounts[v.Target] = v.Source
			s.run("mkdir -p " + v.Source)
		}
		for _, tmpfs := range project.Services[name].Tmpfs {
			path, mode, _ := strings.Cut(tmpfs, ":mode=")
			mounts[path] = name + ".tmp"
			s.run("mkdir -p -m " + mode + " " + mounts[path])
		}
		return c.container(host, project.Services[name].User, mounts, project.Services[name].WorkingDir)
	}
	c.use(func() (first shell, members []sandbox) {
		service(0, "genesis").complete(project.Services["genesis"].Entrypoint...)
		for i, name := range names {
			members = append(members, service(i, name).sandbox(slices.Concat(c.image.Config.Entrypoint, c.image.Config.Cmd)...))
		}
		for i, name := range names {
			service(i, name).await(strings.Join(project.Services[name].Healthcheck.Test[1:], " "))
		}
		return service(0, names[0]), members
	}, guide(t, "deploy/README.md", "Compose")[0])
}

// A podContainer is a container as the API server stores it.
type podContainer struct {
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	VolumeMounts []struct{ Name, MountPath string }
	Ports        []struct {
		Name          string
		ContainerPort int
	}
	StartupProbe, LivenessProbe, ReadinessProbe struct {
		HTTPGet struct{ Scheme, Port, Path string }
	}
}

// TestChart installs the chart at a real API server, and runs the stored pods as a kubelet would.
func TestChart(t *testing.T) {
	s := newShell(t, "kube-apiserver", "kubectl", "helm", "etcd", "bwrap", "umoci", "skopeo")
	s = withAPIServer(s).with("IMAGE=registry.invalid/ledgerd", "PATH="+s.dir+":"+os.Getenv("PATH"))
	steps := guide(t, "deploy/README.md", "Kubernetes")
	s.run("tar -xz --strip-components 1 -f " + artifact(t, "*-linux-ARCH.tar.gz"))
	s.refuses("helm template deploy/helm/ledgerd --set image=x", "set fingerprint")
	s.run("cd deploy/helm\n" + steps[0])
	s.run("kubectl label namespace ledgerd pod-security.kubernetes.io/warn=restricted")
	s.run("helm template other deploy/helm/ledgerd --set image=x,fingerprint=00,spreadBy=,storage.className=fast | kubectl --namespace ledgerd apply --warnings-as-errors --validate=strict -f -")

	var set struct {
		Spec struct {
			Replicas    int
			ServiceName string
			Template    struct {
				Spec struct {
					InitContainers, Containers []podContainer
					SecurityContext            struct{ RunAsUser, RunAsGroup, FSGroup int }
					Volumes                    []struct {
						Name   string
						Secret struct {
							SecretName  string
							DefaultMode os.FileMode
						}
					}
				}
			}
		}
	}
	s.decode("kubectl --namespace ledgerd get statefulset ledgerd -o json", &set)
	pod, ids := set.Spec.Template.Spec, set.Spec.Template.Spec.SecurityContext
	var names []string
	for i := range set.Spec.Replicas {
		names = append(names, fmt.Sprintf("ledgerd-%d.%s.ledgerd.svc", i, set.Spec.ServiceName))
		s.run(fmt.Sprintf("install -d -m 2775 -g %d pod%d/data", ids.FSGroup, i))
		for _, v := range pod.Volumes {
			dir := fmt.Sprintf("%s/pod%d/%s", s.dir, i, v.Name)
			s.run("install -d -m 777 " + dir)
			var secret struct{ Data map[string][]byte }
			if v.Secret.SecretName != "" {
				s.decode("kubectl --namespace ledgerd get secret -o json "+v.Secret.SecretName, &secret)
			}
			for name, content := range secret.Data {
				require.NotRegexp(t, `(admin|account|client)\.key`, name)
				require.NoError(t, errors.Join(os.WriteFile(dir+"/"+name, content, v.Secret.DefaultMode), os.Chown(dir+"/"+name, 0, ids.FSGroup)))
			}
		}
	}
	c := newCluster(s, names)
	container := func(i int, spec podContainer) shell {
		mounts := map[string]string{}
		for _, m := range spec.VolumeMounts {
			mounts[m.MountPath] = fmt.Sprintf("pod%d/%s", i, m.Name)
		}
		in := c.container(i, fmt.Sprintf("%d:%d", ids.RunAsUser, ids.RunAsGroup), mounts, "")
		for _, e := range spec.Env {
			in = in.with(e.Name + "=" + cmp.Or(e.Value, map[string]string{"metadata.name": fmt.Sprint("ledgerd-", i)}[e.ValueFrom.FieldRef.FieldPath]))
		}
		return in
	}
	node := pod.Containers[0]
	c.use(func() (first shell, members []sandbox) {
		for i := range names {
			s.run(fmt.Sprintf("chmod -R g+rwX pod%d/data", i)) // as a storage driver that ignores fsGroupChangePolicy
			container(i, pod.InitContainers[0]).complete(pod.InitContainers[0].Command...)
			members = append(members, container(i, node).sandbox(slices.Concat(c.image.Config.Entrypoint, node.Args)...))
		}
		for i := range names {
			node.probe(t, c.Host(i))
		}
		return container(0, node), members
	}, steps[1])
}

// probe waits until all probes of a container succeed.
func (c podContainer) probe(t *testing.T, host *netns.Host) {
	client := http.Client{Transport: &http.Transport{DialContext: host.DialContext, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	ports := map[string]int{}
	for _, p := range c.Ports {
		ports[p.Name] = p.ContainerPort
	}
	for _, get := range []struct{ Scheme, Port, Path string }{c.StartupProbe.HTTPGet, c.LivenessProbe.HTTPGet, c.ReadinessProbe.HTTPGet} {
		testenv.Eventually(t, "the probe "+get.Path, func() bool {
			answer, err := client.Get(fmt.Sprintf("%s://%v:%d%s", get.Scheme, host.Addr, ports[get.Port], get.Path))
			return err == nil && answer.Body.Close() == nil && answer.StatusCode == http.StatusOK
		})
	}
}

// withAPIServer starts Kubernetes' API server, and returns a shell whose kubectl and helm use it.
func withAPIServer(s shell) shell {
	ca := testenv.NewAuthority(s)
	cert, key := ca.Issue("server")
	port, store := fmt.Sprint(testenv.FreePorts(s, 1)), "http://"+testenv.FreeAddress(s)
	s = s.with("KUBECONFIG="+s.dir+"/kubeconfig", "HOME="+s.dir)
	s.run("echo test,admin,1,system:masters > tokens; kubectl config set-credentials test --token test\n" +
		"kubectl config set-cluster test --server https://127.0.0.1:" + port + " --certificate-authority " + ca.File +
		"\nkubectl config set-context test --cluster test --user test; kubectl config use-context test")
	process.Launch(s, nil, exec.Command("etcd", "--data-dir", s.TempDir(), "--listen-client-urls", store, "--advertise-client-urls", store, "--listen-peer-urls", "http://"+testenv.FreeAddress(s)))
	process.Launch(s, nil, s.command("kube-apiserver", "--etcd-servers", store, "--bind-address", "127.0.0.1", "--secure-port", port, "--advertise-address", "192.0.2.1",
		"--tls-cert-file", cert, "--tls-private-key-file", key, "--token-auth-file", "tokens", "--authorization-mode", "RBAC", "--service-cluster-ip-range", "10.96.0.0/24",
		"--service-account-issuer", "test", "--service-account-key-file", cert, "--service-account-signing-key-file", key))
	s.await("kubectl get --raw /readyz")
	return s
}
