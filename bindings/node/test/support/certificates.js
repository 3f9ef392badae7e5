'use strict';

// Certificates from OpenSSL 3, so that these tests do not need the `skiff` program.

const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');

const { directory } = require('./native');

const FILES = { ca: 'ca.crt', cert: 'tls.crt', key: 'tls.key', crl: 'crl.pem', mode: 'mode' };
const NEW = 'req -config /dev/null -x509 -days 2 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256';

class Authority {
  #cwd = directory();

  /** @param {string} name */
  constructor(name) {
    const extensions = '-addext basicConstraints=critical,CA:TRUE -addext keyUsage=keyCertSign,cRLSign';
    this.ca = this.#openssl(`${NEW} -subj /CN=${name} -keyout ca.key ${extensions}`);
    this.#write('ca.crt', this.ca);
  }

  /**
   * @param {string} name
   * @param {string} role
   */
  issue(name, role = 'peer') {
    const extensions = [
      'basicConstraints=critical,CA:FALSE',
      `subjectAltName=URI:skiff://orders/${role}/${name}${role === 'peer' ? ',DNS:peer.skiff.invalid' : ''}`,
      `extendedKeyUsage=clientAuth${role === 'peer' ? ',serverAuth' : ''}`,
    ].join(' -addext ');
    const cert = this.#openssl(`${NEW} -subj /CN=${name} -CA ca.crt -CAkey ca.key -keyout tls.key -addext ${extensions}`);
    return { ca: this.ca, cert, key: fs.readFileSync(path.join(this.#cwd, 'tls.key'), 'utf8') };
  }

  /**
   * Returns a revocation list that names `cert`.
   * @param {string} cert
   */
  revoke(cert) {
    this.#write('config', '[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n');
    this.#write('index', '');
    this.#write('number', '01\n');
    this.#write('revoked.crt', cert);
    const ca = 'ca -config config -name own -cert ca.crt -keyfile ca.key';
    this.#openssl(`${ca} -revoke revoked.crt`);
    return this.#openssl(`${ca} -gencrl -crldays 2`);
  }

  /** @param {string} line */
  #openssl(line) {
    return execFileSync('openssl', line.split(' '), { cwd: this.#cwd, encoding: 'utf8', stdio: 'pipe' });
  }

  /**
   * @param {string} file
   * @param {string} text
   */
  #write(file, text) {
    fs.writeFileSync(path.join(this.#cwd, file), text);
  }
}

/**
 * Writes credentials as the files of a TLS directory, and returns its path.
 * @param {Partial<Record<keyof FILES, string>>} credentials
 * @param {string} dir
 */
const save = (credentials, dir = directory()) => {
  for (const [field, text] of Object.entries(credentials)) fs.writeFileSync(path.join(dir, FILES[field]), text);
  return dir;
};

module.exports = { Authority, save };
