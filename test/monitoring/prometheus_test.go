package monitoring

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/guide"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// A prometheus scrapes a network.
type prometheus struct{ url string }

// startPrometheus starts a Prometheus with the guide's configuration, but with these rules, this
// interval, and without TLS.
func startPrometheus(t *testing.T, n *process.Cluster, rules, interval string) prometheus {
	dir, address := t.TempDir(), testenv.FreeAddress(t)
	targets, err := json.Marshal(n.Addresses(testnet.PortMetrics))
	require.NoError(t, err)
	config := regexp.MustCompile(`targets: .*`).ReplaceAllString(guide.Block(t, page, "global:")+"\n", "targets: "+string(targets))
	config = strings.NewReplacer("15s", interval, "scheme: https", "scheme: http").Replace(config)
	for name, text := range map[string]string{"prometheus.yml": config, "alerts.yml": rules, "ledgerd.token": "an open network ignores it"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	process.Launch(t, nil, exec.Command(testenv.Need(t, "prometheus"),
		"--config.file", filepath.Join(dir, "prometheus.yml"), "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", address))
	p := prometheus{"http://" + address}
	p.await(t, fmt.Sprint("sum(up) == ", len(n.Nodes)))
	return p
}

// query returns the labels of the series that have a value other than NaN.
func (p prometheus) query(expr string) (series []map[string]string, err error) {
	answer, err := http.PostForm(p.url+"/api/v1/query", url.Values{"query": {expr}})
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	var body struct {
		Error string
		Data  struct {
			Result []struct {
				Metric map[string]string
				Value  [2]any
			}
		}
	}
	if err := json.NewDecoder(answer.Body).Decode(&body); err != nil || body.Error != "" {
		return nil, errors.Join(err, errors.New(body.Error))
	}
	for _, r := range body.Data.Result {
		if r.Value[1] != "NaN" {
			series = append(series, r.Metric)
		}
	}
	return series, nil
}

// await returns when a query has data.
func (p prometheus) await(t *testing.T, expr string) {
	t.Helper()
	p.poll(t, expr, true)
}

// awaitNone returns when a query has no data.
func (p prometheus) awaitNone(t *testing.T, expr string) {
	t.Helper()
	p.poll(t, expr, false)
}

func (p prometheus) poll(t *testing.T, expr string, data bool) {
	t.Helper()
	testenv.Retry(t, expr, func() error {
		series, err := p.query(expr)
		if err == nil && (len(series) > 0) != data {
			err = fmt.Errorf("the result is %v", series)
		}
		if err != nil {
			time.Sleep(200 * time.Millisecond)
		}
		return err
	})
}
