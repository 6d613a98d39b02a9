package readme;

import static org.junit.jupiter.api.Assertions.*;

import io.github.holdfastgo.*;
import io.github.holdfastgo.spring.*;
import io.github.holdfastgo.testing.*;
import java.util.*;
import java.util.function.*;
import org.junit.jupiter.api.*;
import org.springframework.beans.factory.annotation.*;
import org.springframework.boot.autoconfigure.*;
import org.springframework.boot.test.context.*;
import org.springframework.context.annotation.*;
import org.springframework.stereotype.*;

@SpringBootApplication
class Application {}

// TestSpring appends the section "Testing" of clients/spring-boot-starter/README.md.
