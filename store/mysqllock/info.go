package mysqllock

import (
	"context"
	"database/sql"

	"github.com/holdfast-go/holdfast/driver"
)

// Info implements [driver.Store].
func (d *database) Info() driver.Info { return *d.currentInfo.Load() }

// Recheck implements recheck.Store.
func (d *database) Recheck(ctx context.Context) error {
	var server *serverConfig
	err := d.do(ctx, d.gate.Do, func(ctx context.Context, conn *sql.Conn) (err error) {
		if server, err = readVariables(ctx, conn); err != nil {
			return err
		}
		server.readReplication(ctx, conn)
		// A former primary that now follows its successor is harmless. This also fails if the connection has broken,
		// which readReplication does not report.
		var one int
		return queryPrimary(ctx, conn, "SELECT 1, "+readOnlySQL, &one)
	})
	if err != nil {
		return err
	}
	if err := d.checkTopology(ctx, server, func() bool { return false }); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err // the other servers may not have been asked
	}
	d.updateInfo(server)
	return nil
}

// checkTopology notes in server whether another server can grant the same locks. It calls inDoubt only for a survey.
// In case of doubt, it waits longer for a silent host, and fails if a host cannot be asked.
func (d *database) checkTopology(ctx context.Context, server *serverConfig, inDoubt func() bool) (err error) {
	if server.replication == runningReplication && d.config != nil && d.config.hasPassivePartner(ctx, server) {
		server.replication = pairedReplication
	}
	switch {
	case !d.hasSeveralHosts() || len(d.describe(server).Lowered) > 0:
	case inDoubt():
		server.surveyWarning, err = d.config.survey(ctx, longestPatience(ctx))
	default:
		server.surveyWarning, _ = d.config.survey(ctx, briefPatience)
	}
	return err
}

// warnOfNoPauses notes that this client does not pause. Where that matters, describe lowers the class.
func (d *database) warnOfNoPauses(warning string) {
	d.info.Grace = 0
	d.info.Pauses = driver.PauseOff
	d.noPauses = append(d.noPauses, warning)
}

func (d *database) updateInfo(server *serverConfig) {
	d.losesResults.Store(server.resultRisk() != "")
	d.currentInfo.Store(d.describe(server))
}

// describe returns the store's Info for the given server.
func (d *database) describe(server *serverConfig) *driver.Info {
	info := d.info
	info.Lossless = d.mode == modeLease && !server.canLoseCommits()
	info.Warnings = append(server.warnings(d.mode), d.urlWarnings...)
	for _, warning := range d.noPauses {
		if info.Lossless {
			info.Warnings = append(info.Warnings, warning)
		} else {
			info.Lower(warning)
		}
	}
	server.lowerClass(&info, d.mode)
	if server.surveyWarning != "" {
		info.Lower(server.surveyWarning)
	}
	return &info
}
