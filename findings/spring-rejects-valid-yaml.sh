#!/usr/bin/env bash
# Question: each of these lines is valid YAML 1.2. Which of them does Spring Boot 2.7 load?
#     urls: [http://a/b?c=1]      path: "a\/b"      port:<TAB>80      port: 80<TAB># why      port: "80"<TAB># why
# Guess: all of them. If tabs are a problem, then a tab before a comment is one in both cases.
# What happens: only `port: 80<TAB># why` loads. A `?` ends a value inside brackets, the escape `\/` is unknown, and a tab
#   is skipped only after an unquoted value. So putting a value in quotes can break a file that worked.
# Versions: Spring Boot 2.7.18, SnakeYAML 1.30
# Date: 2027-01-05
# Why it matters to a registry: a syntax check that follows the specification accepts configs with which applications
#   fail at their next start. Check against the parser that the clients use.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

cat > pom.xml <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>finding</groupId><artifactId>finding</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot</artifactId><version>2.7.18</version></dependency>
    <dependency><groupId>org.yaml</groupId><artifactId>snakeyaml</artifactId><version>1.30</version></dependency>
  </dependencies>
</project>
XML
cat > Load.java <<'JAVA'
import java.util.*;
import org.springframework.boot.env.YamlPropertySourceLoader;
import org.springframework.core.io.ByteArrayResource;
import org.yaml.snakeyaml.error.MarkedYAMLException;

public class Load {
    public static void main(String[] arguments) throws Exception {
        List<String> loaded = new ArrayList<>();
        for (String text : List.of("urls: [http://a/b?c=1]", "path: \"a\\/b\"", "port:\t80", "port: 80\t# why", "port: \"80\"\t# why")) {
            String result = "loads";
            try {
                new YamlPropertySourceLoader().load("finding", new ByteArrayResource(text.getBytes()));
                loaded.add(text);
            } catch (MarkedYAMLException error) {
                result = error.getProblem();
            }
            System.out.printf("%-24s %s%n", text.replace("\t", "<TAB>"), result);
        }
        boolean same = loaded.equals(List.of("port: 80\t# why"));
        System.out.println(same ? "As described: four of five valid lines do not load." : "CHANGED: Spring loads other lines now.");
        System.exit(same ? 0 : 1);
    }
}
JAVA
mvn --quiet --batch-mode dependency:copy-dependencies -DoutputDirectory=lib > build.log 2>&1 || { cat build.log; exit 1; }
basename lib/snakeyaml-*.jar .jar
timeout 120 java -cp 'lib/*' Load.java
