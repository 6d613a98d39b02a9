package io.github.holdfastgo;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** Builds an SSL context from PEM files (RFC 7468). */
final class Pem {
  private static final Pattern PRIVATE_KEY = Pattern.compile("-----BEGIN PRIVATE KEY-----([^-]+)");
  private static final char[] NO_PASSWORD = {};

  private Pem() {}

  /** Takes the paths of the authorities, a client certificate and its key. Each may be null. */
  static SSLContext sslContext(String ca, String cert, String key) {
    if ((cert == null) != (key == null)) {
      throw new IllegalArgumentException("a client certificate needs both cert and key");
    }
    try {
      KeyManager[] identity = cert == null ? null : identity(cert, key);
      TrustManager[] trust = ca == null ? null : trust(ca);
      var context = SSLContext.getInstance("TLS");
      context.init(identity, trust, null);
      return context;
    } catch (IOException | GeneralSecurityException e) {
      throw new IllegalArgumentException("cannot load the URL's ca, cert or key: " + e, e);
    }
  }

  private static TrustManager[] trust(String ca) throws IOException, GeneralSecurityException {
    KeyStore store = newKeyStore();
    for (Certificate authority : certificates(ca)) {
      store.setCertificateEntry("authority " + store.size(), authority);
    }
    var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    factory.init(store);
    return factory.getTrustManagers();
  }

  private static KeyManager[] identity(String cert, String key)
      throws IOException, GeneralSecurityException {
    Certificate[] chain = certificates(cert);
    Matcher block = PRIVATE_KEY.matcher(Files.readString(Path.of(key)));
    if (!block.find()) {
      throw new IllegalArgumentException(
          key + " has no unencrypted PKCS #8 key; convert it with openssl pkcs8 -topk8 -nocrypt");
    }
    var spec = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(block.group(1)));
    var decoder = KeyFactory.getInstance(chain[0].getPublicKey().getAlgorithm());
    KeyStore store = newKeyStore();
    store.setKeyEntry("client", decoder.generatePrivate(spec), NO_PASSWORD, chain);
    var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    factory.init(store, NO_PASSWORD);
    return factory.getKeyManagers();
  }

  private static Certificate[] certificates(String file)
      throws IOException, GeneralSecurityException {
    try (InputStream in = Files.newInputStream(Path.of(file))) {
      var found = CertificateFactory.getInstance("X.509").generateCertificates(in);
      if (found.isEmpty()) {
        throw new IllegalArgumentException(file + " contains no PEM certificate");
      }
      return found.toArray(Certificate[]::new);
    }
  }

  private static KeyStore newKeyStore() throws IOException, GeneralSecurityException {
    var store = KeyStore.getInstance("JKS");
    store.load(null, null);
    return store;
  }
}
