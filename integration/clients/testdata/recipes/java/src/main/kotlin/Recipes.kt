package recipes

import io.github.holdfastgo.HoldfastClient
import io.github.holdfastgo.LockOptions
import java.time.Duration
import kotlinx.coroutines.*
import org.springframework.web.bind.annotation.PostMapping
import org.springframework.web.bind.annotation.RestController

@RestController
class Coroutines(private val locks: HoldfastClient) {
    /** Gives up on a lock, whether it is still waiting or already working. */
    @PostMapping("/kotlin")
    fun abandon(): String = runBlocking {
        withTimeoutOrNull(500) { locks.locked<String>("abandoned") { awaitCancellation() } } ?: "timed out"
    }
}

// The test appends the code from clients/java/README.md.
