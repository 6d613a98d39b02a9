package recipes

import io.github.holdfastgo.HoldfastClient
import io.github.holdfastgo.Lease
import io.github.holdfastgo.LockOptions
import io.github.holdfastgo.spring.Locked
import java.time.Duration
import kotlinx.coroutines.*
import org.springframework.stereotype.Service
import org.springframework.web.bind.annotation.PostMapping
import org.springframework.web.bind.annotation.RestController

@RestController
class Coroutines(private val locks: HoldfastClient) {
    /** Gives up on a lock, whether it is still waiting or already working. */
    @PostMapping("/kotlin")
    fun abandon(): String = runBlocking {
        withTimeoutOrNull(500) { locks.locked<String>("abandoned") { awaitCancellation() } } ?: "timed out"
    }

    /** Counts the lock's holders from a coroutine that the work launches and does not join. */
    @PostMapping("/kotlin/child")
    fun child(): String = runBlocking {
        val holders = CompletableDeferred<Int>()
        locks.locked("parent") {
            launch {
                delay(200)
                holders.complete(locks.inspect("parent").holders().size)
            }
        }
        "${holders.await()} holder"
    }
}

interface Priced {
    fun total(): Long
}

/** The application would not start if the starter took every interface with one method for a lambda. */
@Service
open class Quotes {
    @Locked("'quotes'")
    open fun latest(): Priced? = null
}

// The test appends the code from clients/java/kotlin.md.
