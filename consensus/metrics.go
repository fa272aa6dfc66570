package consensus

import (
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// RegisterMetric registers *c, or sets *c to the collector that is already registered under its
// names, so that counts continue when a component is opened again. It fails if the registered
// collector has another type, or if only some of the names are taken.
func RegisterMetric[C prometheus.Collector](reg prometheus.Registerer, c *C) error {
	err := reg.Register(*c)
	var already prometheus.AlreadyRegisteredError
	if !errors.As(err, &already) {
		return err
	}
	other, ok := already.ExistingCollector.(C)
	if !ok {
		return fmt.Errorf("metric is taken by another collector: %w", err)
	}
	*c = other
	return nil
}
