## Entries of the audit log

audit-rejected-repeatedly = rejected { $count } times: { $asked }
audit-rejected = rejected: { $asked }
audit-outcome-unknown = failed, or unknown: { $asked }
audit-no-visible-change = no visible change: { $asked }
audit-no-value = nothing
audit-entries-missing = entries that could not be written: { $count }

## Single sign-on. Nacos clients show the errors about tokens, so these begin like those of Nacos.

oidc-off = Single sign-on is not configured on this node.
oidc-unavailable = The identity provider is unavailable: { $why }
oidc-unsupported = The identity provider does not support this sign-in method.
oidc-rejected = The identity provider rejected the sign-in: { $why }
oidc-unsigned = token invalid! It is not a JWT that the provider has signed with a public key.
oidc-wrong-signature = token invalid! Its signature matches no key of the provider.
oidc-wrong-issuer = token invalid! Its issuer is not the one in oidc_issuer.
oidc-wrong-audience = token invalid! Its audience is not Roster ({ $claim }). Add Roster as an audience at the provider, or check oidc_client_id and oidc_audiences.
oidc-expired = token expired! Get a new one from the provider.
oidc-revoked = An admin has revoked the tokens of { $name }. A new token works once the identity is restored.
oidc-not-yet-valid = token invalid! It is not valid yet. Check the clocks.
oidc-invalid-claim = token invalid! Its claim { $claim } is missing or wrong.
oidc-wrong-state = This sign-in timed out, or was started in another browser (wrong state). Sign in again.
oidc-wrong-nonce = The provider's token belongs to another sign-in (wrong nonce). Sign in again.
oidc-no-role = { $name } has no role in Roster. Its claim { $claim } has { $values }. Ask an admin to map one of these values in oidc_roles.
oidc-distributed-claim = { $name } has no role in Roster. The provider has left the claim { $claim } out of the token, as Microsoft Entra ID does for more than 200 groups. Ask an admin to have it send only the groups that are assigned to the application, or to use app roles.
oidc-no-roles-claim = { $name } has no role in Roster. The provider has sent no claim { $claim }. Ask an admin to check its groups there, and oidc_roles_claim.
