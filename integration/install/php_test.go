//go:build install && linux

package install_test

import (
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// The application waits for its lock, and so for the daemon to start.
const phpApplication = `<?php

require __DIR__ . '/vendor/autoload.php';

$locks = new Holdfast\Client('holdfast://' . getenv('DAEMON'));
$locks->withLock('php', fn (Holdfast\Lease $lease) => print("token $lease->token\n"), ttl: 60, wait: 60);
`

func TestPHP(t *testing.T) {
	u := newUser(t)

	// The mirror has an earlier release, whose files must not remain.
	u.run(t, `git init --bare mirror.git
git clone mirror.git earlier && cd earlier
touch obsolete.php && git add .
git -c user.name=Test -c user.email=test@example.com commit --message earlier
git push origin HEAD`)
	const publish = `"$PUBLISH" php "$DIST" "$HOME/mirror.git"`
	u.run(t, publish)
	u.run(t, publish) // which must change nothing

	u.write(t, "shop/app.php", phpApplication)
	u.write(t, "shop/composer.json",
		`{"repositories": [{"type": "git", "url": "`+u.home+`/mirror.git"}, {"packagist.org": false}]}`)
	u.run(t, `cd shop
composer require --no-interaction "holdfast-go/client:$VERSION"
cd vendor/holdfast-go/client
composer validate --no-check-version
test -s LICENSE
test ! -e obsolete.php`)

	u.installArchive(t)
	u.setenv("DAEMON", testserver.Addr(testserver.FreePort()))
	u.expectLock(t, `HOLDFASTD_STORE="$STORE_URL" holdfastd --listen "$DAEMON" --allow-anonymous &
trap "kill $! && wait" EXIT
php shop/app.php`)
}
