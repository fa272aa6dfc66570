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

	"ledgerd/test/internal/guide"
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
	names []string
	hosts []int // of each name
}

func newCluster(s shell, names []string) *cluster {
	network, err := netns.New(netip.MustParsePrefix("10.0.0.0/24"), len(names)+1)
	if errors.Is(err, netns.ErrUnavailable) {
		testenv.Missing(s, "%v", err)
	}
	require.NoError(s, err)
	s.Cleanup(func() { network.Close() })
	c := &cluster{s, network, unpack(s, runtime.GOARCH), names, []int{0, 1, 2}}
	c.move(0)
	return c
}

// move gives a member the address that no member has.
func (c *cluster) move(member int) {
	free := 0
	for slices.Contains(c.hosts, free) {
		free++
	}
	c.hosts[member] = free
	hosts := "127.0.0.1 localhost\n"
	for i, name := range c.names {
		hosts += fmt.Sprintf("%v %s\n", c.Host(c.hosts[i]).Addr, name)
	}
	require.NoError(c, os.WriteFile(c.image.root+"/etc/hosts", []byte(hosts), 0o644))
}

// container returns a shell in the image's read-only root. mounts has files of the test by their
// paths in the container. Only the user root has the capabilities.
func (c *cluster) container(member int, user string, capabilities []string, mounts map[string]string, dir string) shell {
	s := shell{T: c.T, host: c.Host(c.hosts[member]), env: c.image.Config.Env}
	s.wrapper = []string{"bwrap", "--unshare-pid", "--as-pid-1", "--unshare-ipc", "--bind", c.image.root, "/", "--proc", "/proc", "--dev", "/dev", "--chmod", "1777", "/dev/shm"}
	for path, source := range mounts {
		s.wrapper = append(s.wrapper, "--dir", filepath.Dir(path), "--bind", filepath.Join(c.dir, source), path)
	}
	s.wrapper = append(s.wrapper, "--remount-ro", "/", "--chdir", cmp.Or(dir, c.image.Config.WorkingDir))
	if user != "0:0" {
		s.wrapper = append(s.wrapper, "chroot", "--skip-chdir", "--userspec", cmp.Or(user, c.image.Config.User), "/")
		return s
	}
	s.wrapper = append(s.wrapper, "--cap-drop", "ALL")
	for _, name := range capabilities {
		s.wrapper = append(s.wrapper, "--cap-add", "CAP_"+name)
	}
	return s
}

// complete runs a container that ends by itself.
func (s shell) complete(args ...string) {
	p := process.Launch(s, s.host, s.command(args...))
	require.Zero(s, p.Wait(s, testenv.Timeout), p.Stderr())
}

func (b sandbox) stop(t *testing.T) {
	require.NoError(t, syscall.Kill(b.pid, syscall.SIGTERM))
	require.Zero(t, b.Wait(t, testenv.Timeout), b.Stderr())
}

const readKey = "SELECT pg_read_file('/var/lib/ledgerd/node/node.key')"

// use runs the README's commands in the first member's container. It returns a function that makes
// their call of psql with another statement.
func (s shell) use(commands string) (psql func(statement string) string) {
	commands = regexp.MustCompile(`docker compose exec (-T )?node0 |kubectl --namespace ledgerd exec ledgerd-0 -- `).ReplaceAllString(commands, "")
	s.await("ledgerd clients list --home node")
	s.run(commands + "\necho $TOKEN > token")
	call := commands[strings.Index(commands, "psql "):strings.LastIndex(commands, " -c ")]
	return func(statement string) string { return "TOKEN=$(cat token); " + call + ` -Atc "` + statement + `"` }
}

// TestCompose runs the services as `docker compose config` describes them.
func TestCompose(t *testing.T) {
	testenv.Shard(t, "release")
	s := newShell(t, "docker-compose", "bwrap", "umoci", "skopeo", "curl")
	const config = `docker-compose --file "$REPO/deploy/compose/compose.yaml" config --format json`
	s.refuses(config, "set LEDGERD_IMAGE")
	var project struct {
		Services map[string]struct {
			User              string
			CapAdd            []string `json:"cap_add"`
			WorkingDir        string   `json:"working_dir"`
			Entrypoint, Tmpfs []string
			Volumes           []struct{ Source, Target string }
			Healthcheck       struct{ Test []string }
		}
	}
	s.with("LEDGERD_IMAGE=ledgerd").decode(config+` | sed 's/\$\$/$/g'`, &project) // the output escapes dollars again
	names := []string{"node0", "node1", "node2"}
	require.Len(t, project.Services, len(names)+1)
	c := newCluster(s, names)
	service := func(member int, name string) shell {
		spec, mounts := project.Services[name], map[string]string{}
		for _, v := range spec.Volumes {
			mounts[v.Target] = v.Source
			s.run("test -d " + v.Source + " || cp -a " + c.image.root + "/var/lib/ledgerd " + v.Source) // as Docker fills a new volume
		}
		for _, tmpfs := range spec.Tmpfs {
			path, mode, _ := strings.Cut(tmpfs, ":mode=")
			mounts[path] = name + ".tmp"
			s.run("mkdir -p -m " + mode + " " + mounts[path])
		}
		return c.container(member, spec.User, spec.CapAdd, mounts, spec.WorkingDir)
	}
	up := func() (members []sandbox) {
		service(0, "genesis").complete(project.Services["genesis"].Entrypoint...)
		for i, name := range names {
			members = append(members, service(i, name).sandbox(slices.Concat(c.image.Config.Entrypoint, c.image.Config.Cmd)...))
		}
		for i, name := range names {
			service(i, name).await(strings.Join(project.Services[name].Healthcheck.Test[1:], " "))
		}
		return members
	}
	members, first := up(), service(0, names[0])
	psql := first.use(guide.Blocks(t, "deploy/README.md", "Compose")[0])
	first.refuses(psql(readKey), "Permission denied")
	s.host = c.Host(c.hosts[1]) // Docker forwards the published port to the container's address
	s.run(fmt.Sprintf("curl --fail --insecure --connect-to ::%v: https://127.0.0.1:8545/", c.Host(c.hosts[0]).Addr))
	for _, m := range members {
		m.stop(t)
	}
	up()
	require.Equal(t, "0", first.await(psql("SELECT count(*) FROM notes")))
}

// A pod is the template of a pod as the API server stores it.
type pod struct {
	InitContainers, Containers []podContainer
	SecurityContext            struct{ RunAsUser, RunAsGroup, FSGroup int }
	Volumes                    []struct {
		Name                  string
		PersistentVolumeClaim struct{ ClaimName string }
		Secret                struct {
			SecretName  string
			DefaultMode os.FileMode
		}
	}
}

type podContainer struct {
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	SecurityContext struct{ Capabilities struct{ Add []string } }
	VolumeMounts    []struct{ Name, MountPath, SubPath, SubPathExpr string }
	Ports           []struct {
		Name          string
		ContainerPort int
	}
	StartupProbe, LivenessProbe, ReadinessProbe struct {
		HTTPGet struct{ Scheme, Port, Path string }
	}
}

// TestChart installs the chart at a real API server, and runs the stored pods as a kubelet would. Then
// it replaces the pods one by one, each at a new address. At last it restores the network on new volumes.
func TestChart(t *testing.T) {
	testenv.Shard(t, "release")
	s := newShell(t, "kube-apiserver", "kubectl", "helm", "etcd", "bwrap", "umoci", "skopeo")
	s = withAPIServer(s).with("IMAGE=registry.invalid/ledgerd", "PATH="+s.dir+":"+os.Getenv("PATH"))
	steps := guide.Blocks(t, "deploy/README.md", "Kubernetes")
	s.run("tar -xz -f " + artifact(t, "*-linux-ARCH.tar.gz") + ` --strip-components 1 --wildcards '*64/ledgerd'; cp -r "$REPO/deploy/helm" .`)
	s.refuses("helm template helm/ledgerd --set image=x", "set fingerprint")
	s.run("cd helm\n" + steps[0])
	for level, values := range map[string]string{"restricted": "spreadBy=,storage.className=fast", "baseline": "separatePostgres=true"} {
		s.run(fmt.Sprintf(`kubectl create namespace %s; kubectl label namespace %[1]s pod-security.kubernetes.io/warn=%[1]s
			helm template other helm/ledgerd --set 'image=x,fingerprint=00,%s' | kubectl --namespace %[1]s apply --warnings-as-errors --validate=strict -f -`, level, values))
	}

	var names []string
	for i := range 3 {
		names = append(names, fmt.Sprintf("ledgerd-%d.ledgerd.ledgerd.svc", i))
	}
	require.Equal(t, "3 ledgerd None", s.run("kubectl --namespace ledgerd get statefulset/ledgerd service/ledgerd -o jsonpath='{.items[0].spec.replicas} {.items[0].spec.serviceName} {.items[1].spec.clusterIP}'"))
	c := newCluster(s, names)
	nodes, members := make([]shell, len(names)), make([]sandbox, len(names))
	var p pod
	start := func(i int) {
		p = pod{}
		s.decode("kubectl --namespace ledgerd get statefulset ledgerd -o jsonpath='{.spec.template.spec}'", &p)
		c.mount(i, p)
		setup := c.podContainer(i, p, p.InitContainers[0])
		setup.complete(p.InitContainers[0].Command...)
		nodes[i] = c.podContainer(i, p, p.Containers[0])
		for j := range names {
			key, _, _ := strings.Cut(s.run(fmt.Sprintf("sha256sum helm/keys/ledgerd-%d/node.key", j)), " ")
			for _, in := range []shell{setup, nodes[i]} {
				require.Equal(t, i == j, strings.Contains(in.run("sha256sum /keys/* node/*.key || true"), key), "pod %d, key %d", i, j)
			}
		}
		entrypoint := c.image.Config.Entrypoint
		if p.Containers[0].Command != nil {
			entrypoint = p.Containers[0].Command
		}
		members[i] = nodes[i].sandbox(slices.Concat(entrypoint, p.Containers[0].Args)...)
	}
	replace := func(i int) {
		members[i].stop(t)
		c.move(i)
		start(i)
		p.Containers[0].probe(t, c.Host(c.hosts[i]))
	}
	startAll := func() {
		for i := range names {
			start(i)
		}
		for i := range names {
			p.Containers[0].probe(t, c.Host(c.hosts[i]))
		}
	}
	startAll()
	psql := nodes[0].use(steps[1])
	nodes[0].refuses(psql(readKey), "Permission denied")

	backup := guide.Blocks(t, "deploy/README.md", "Back up and restore")
	s.run("cd helm\n" + steps[2] + "\n" + backup[0])
	for i := range slices.Backward(names) {
		replace(i)
	}
	require.Equal(t, "0", nodes[0].await(psql("SELECT count(*) FROM notes")))
	nodes[0].refuses(psql(readKey), "Permission denied")
	for _, dir := range []string{"/tmp", "/var/lib/ledgerd"} {
		nodes[0].refuses(psql("COPY notes TO '"+dir+"/notes'"), "Permission denied")
	}

	signed := func(command string) string {
		s.run("for i in 0 1 2; do install -m 600 helm/keys/ledgerd-$i/admin.key pod0/tmp/$i.key; done")
		return nodes[0].run(command + " --home node --key /tmp/0.key --key /tmp/1.key --key /tmp/2.key")
	}
	signed("ledgerd log reconfigure --engine comet")
	replace(2)
	nodes[0].await(psql("INSERT INTO notes VALUES ('kept')"))

	for _, m := range members {
		m.stop(t)
	}
	s.run("mv pod0/data/token .; rm -r pod?; cd helm\n" + backup[1])
	startAll()
	id := regexp.MustCompile(`--recovery \w+`).FindString(signed("ledgerd restore"))
	for _, node := range nodes[1:] {
		node.run("ledgerd restore --home node " + id)
	}
	for _, m := range members {
		require.NoError(t, syscall.Kill(m.pid, syscall.SIGTERM))
		m.Wait(t, testenv.Timeout)
	}
	s.run("mv token pod0/data; cd helm\n" + strings.Replace(backup[1], "paused=true", "paused=false", 1))
	startAll()
	require.Equal(t, "kept", nodes[0].await(psql("SELECT DISTINCT note FROM notes")))
}

// mount prepares the volumes of a pod. It opens the data to everybody, as the least careful storage drivers do.
func (c *cluster) mount(member int, p pod) {
	group := p.SecurityContext.FSGroup
	c.run(fmt.Sprintf("mkdir -p pod%d/data; cd pod%[1]d; chgrp -R %d data; chmod -R g+rwX data; chmod 2777 data", member, group))
	for _, v := range p.Volumes {
		dir := fmt.Sprintf("%s/pod%d/%s", c.dir, member, v.Name)
		if claim := v.PersistentVolumeClaim.ClaimName; claim != "" {
			c.run(fmt.Sprintf("mkdir -p %s; ln -sfn ../%[1]s %s", claim, dir))
			continue
		}
		c.run(fmt.Sprintf("rm -rf %s; install -d -m 2777 -g %d %[1]s", dir, group))
		var secret struct{ Data map[string][]byte }
		if v.Secret.SecretName != "" {
			c.decode("kubectl --namespace ledgerd get secret -o json "+v.Secret.SecretName, &secret)
		}
		for name, content := range secret.Data {
			require.NotRegexp(c, `(admin|account|client)\.key`, name)
			require.NoError(c, os.WriteFile(dir+"/"+name, content, v.Secret.DefaultMode))
		}
	}
}

func (c *cluster) podContainer(member int, p pod, spec podContainer) shell {
	var env, references []string
	for _, e := range spec.Env {
		value := cmp.Or(e.Value, map[string]string{"metadata.name": fmt.Sprint("ledgerd-", member)}[e.ValueFrom.FieldRef.FieldPath])
		env, references = append(env, e.Name+"="+value), append(references, "$("+e.Name+")", value)
	}
	mounts := map[string]string{}
	for _, m := range spec.VolumeMounts {
		mounts[m.MountPath] = fmt.Sprintf("pod%d/%s/%s%s", member, m.Name, m.SubPath, strings.NewReplacer(references...).Replace(m.SubPathExpr))
	}
	user := fmt.Sprintf("%d:%d", p.SecurityContext.RunAsUser, p.SecurityContext.RunAsGroup)
	return c.container(member, user, spec.SecurityContext.Capabilities.Add, mounts, "").with(env...)
}

// probe waits until all probes of a container succeed. Only a container with its own command has none.
func (c podContainer) probe(t *testing.T, host *netns.Host) {
	if c.Command != nil {
		require.Zero(t, c.StartupProbe.HTTPGet.Path+c.LivenessProbe.HTTPGet.Path+c.ReadinessProbe.HTTPGet.Path)
		return
	}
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
