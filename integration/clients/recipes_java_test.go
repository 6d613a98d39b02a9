//go:build integration

package clients_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// javaRecipeImports begins the one file that has all of the recipes' classes.
const javaRecipeImports = `package recipes;
import io.github.holdfastgo.*;
import io.github.holdfastgo.spring.*;
import jakarta.servlet.http.HttpServletRequest;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.HexFormat;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import org.slf4j.*;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.event.EventListener;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.scheduling.annotation.*;
import org.springframework.stereotype.*;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.*;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;
`

// shedLockImports begins the file for the example in shedlock.md. It is compiled, but Spring does not scan
// its package.
const shedLockImports = `package shedlock;
import io.github.holdfastgo.HoldfastClient;
import io.github.holdfastgo.shedlock.HoldfastLockProvider;
import java.time.Duration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.*;
import org.springframework.context.annotation.*;
import org.springframework.scheduling.annotation.*;
import org.springframework.stereotype.Component;
`

// javaReadmeImports begins the file for the examples on the clients' pages that become part of the application.
const javaReadmeImports = `package recipes;
import io.github.holdfastgo.*;
import io.prometheus.metrics.core.metrics.*;
import java.lang.reflect.Type;
import org.springframework.beans.factory.annotation.*;
import org.springframework.stereotype.Component;
import tools.jackson.databind.ObjectMapper;
`

// saveJavaRecipes creates a Maven module, which TestSpring builds together with the starter.
func saveJavaRecipes(t *testing.T, dir string) {
	t.Helper()
	const source = "src/main/java/recipes/Recipes.java"
	must(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(source)), 0o755))
	must(t, os.WriteFile(filepath.Join(dir, source), []byte(javaRecipeImports), 0o644))
	files := map[string]string{
		"java":       source,
		"kotlin":     "src/main/kotlin/Recipes.kt",
		"properties": "application.properties",
	}
	starter := readReadme(t, "spring-boot-starter", "README.md", "transactions.md")
	recipes := starter.sections(t, "Take a lock", "Run a scheduled job on one host",
		"Handle a retried payment or webhook", "Elect a leader", "Check a fencing token") +
		readReadme(t, "spring-boot-starter", "web.md").text + readReadme(t, "java", "kotlin.md").text
	// On a busy machine, a crowd of buyers can queue for longer than the recipes wait, while the JVM warms up.
	saveRecipes(t, "java", recipes, dir, files, `"0 0 * * * *"`, `"* * * * * *"`, `"5s"`, `"30s"`,
		`"0 */15 3-5 * * *"`, `"* * * * * *"`,
		"ofSeconds(5)", "ofMinutes(5)") // so that only a cancellation can end the wait in abandonsLock

	properties := readReadme(t, "spring-boot-starter").firstBlock(t, "Keep the locks in your database")
	properties = strings.NewReplacer("db.example.com:5432/shop", "${PGHOST}:${PGPORT}/postgres",
		"username=shop", "username=postgres",
	).Replace(properties)
	path := filepath.Join(dir, files["properties"])
	fromGuide, err := os.ReadFile(path)
	must(t, err)
	must(t, os.WriteFile(path, append(fromGuide, properties...), 0o644))

	example := shedLockImports + readReadme(t, "spring-boot-starter", "shedlock.md").firstBlock(t, "The provider")
	must(t, os.WriteFile(filepath.Join(dir, "src/main/java/Scheduling.java"), []byte(example), 0o644))
	example = javaReadmeImports + readReadme(t, "java", "reference.md").firstBlock(t, "Metrics and events") +
		readReadme(t, "spring-boot-starter", "reference.md").firstBlock(t, "Use your own codec")
	must(t, os.WriteFile(filepath.Join(dir, "src/main/java/recipes/Examples.java"), []byte(example), 0o644))
}

func testJavaRecipes(t *testing.T, dir string) {
	a := newRecipeApp(t, dir)
	_, err := a.db.Exec(t.Context(), "CREATE TABLE payments (request_key text UNIQUE, receipt text)")
	must(t, err)
	a.env = append(a.env, "HOLDFAST_STORE=", "DB_PASSWORD=unused")
	a.startWebServers(t, 2, testserver.All.Java("-jar", "target/recipes.jar",
		"--server.address=127.0.0.1", "--server.port=$PORT", "--holdfast.timeout=1m").Args...)
	// This request waits for its lock while the next tests run.
	a.daemon.post(t, "/v1/acquire", fields{"name": "stock/busy", "ttl_ms": 300_000}, nil)
	busy := a.send(t, 0, http.MethodPost, "/orders/busy")
	t.Run("Prometheus", func(t *testing.T) { a.send(t, 0, http.MethodPost, "/losses")(http.StatusOK, "0.0, then 1.0") })
	t.Run("Jackson", func(t *testing.T) {
		for process := range 2 { // the second replays the result
			a.send(t, process, http.MethodPost, "/jackson")(http.StatusOK, "[Card[at=1970-01-01T00:00:00Z]]")
		}
	})
	t.Run("Reactor", func(t *testing.T) { a.abandonsLock(t, "/reactor") })
	t.Run("Kotlin", func(t *testing.T) { a.abandonsLock(t, "/kotlin") })
	t.Run("KotlinChild", func(t *testing.T) { a.send(t, 0, http.MethodPost, "/kotlin/child")(http.StatusOK, "1 holder") })
	t.Run("AsksProvider", a.paymentThatProviderFinds)
	t.Run("RowOfRepeatedPayment", a.rowOfRepeatedPayment)
	wantHeader(t, busy(http.StatusServiceUnavailable, "busy"), "Retry-After", "1")
	a.test(t)
}

// rowOfRepeatedPayment leaves a row without a stored result, as a worker does that is killed after its commit.
func (a *recipeApp) rowOfRepeatedPayment(t *testing.T) {
	const count = "SELECT count(*) FROM payments WHERE request_key = $1"
	p := newPayment()
	a.wantCharge(t, 0, p)
	a.wantNumber(t, 1, count, p.onceKey())
	a.forget(t, p.onceKey())
	a.wantCharge(t, 1, p)
	a.wantNumber(t, 1, count, p.onceKey())
}

// abandonsLock checks a request that times out, first while it waits for a lock, and then while it holds the lock.
func (a *recipeApp) abandonsLock(t *testing.T, path string) {
	const lock = "abandoned"
	var lease wire.Lease
	a.daemon.post(t, "/v1/acquire", fields{"name": lock, "ttl_ms": 300_000}, &lease)
	a.send(t, 0, http.MethodPost, path)(http.StatusOK, "timed out")
	waitFor(t, "the wait to end", func() bool { return len(a.daemon.inspect(t, lock).Waiters) == 0 })
	a.daemon.post(t, "/v1/release", fields{"id": lease.ID}, nil)

	a.send(t, 0, http.MethodPost, path)(http.StatusOK, "timed out")
	waitFor(t, "the release", func() bool { return len(a.daemon.inspect(t, lock).Holders) == 0 })
}
